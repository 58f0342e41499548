package httpd

import "net/http"

// Local is local for a server at the default address.
func Local(r *http.Request) error { return local(r, ":9733") }
