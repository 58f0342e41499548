package httpd

import (
	"encoding/json"
	"io"
	"net/http"

	"outbox-relay/internal/status"
)

// maxRepairBytes bounds the id and the body of a request to /repair.
const maxRepairBytes = 1024

// serveRepair lets the relay's log tell what fix does. It changes nothing else. fix opens the request when it begins to
// work on a problem, and sends the result as the body when it is done. If fix is killed, the body ends early.
func serveRepair(w http.ResponseWriter, r *http.Request, chosen []Relay) {
	id := r.URL.Query().Get("id")
	if id == "" || len(id) > maxRepairBytes || len(chosen) != 1 {
		plain(w, http.StatusBadRequest, "/repair needs id, and source if there are several")
		return
	}

	end := chosen[0].BeginRepair(id)
	var result status.Repair
	if err := json.NewDecoder(io.LimitReader(r.Body, maxRepairBytes)).Decode(&result); err != nil {
		end(nil)
		plain(w, http.StatusBadRequest, "/repair needs the result of the repair as JSON")
		return
	}
	end(&result)
	plain(w, http.StatusOK, "logged")
}
