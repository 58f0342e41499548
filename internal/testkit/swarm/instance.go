package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/sandbox"
)

// status is the part of /status that the swarm reads.
type status struct {
	Role        string    `json:"role"`
	Ready       bool      `json:"ready"`
	Cause       string    `json:"cause"`
	Reason      string    `json:"reason"`
	CaughtUp    bool      `json:"caught_up"`
	Snapshot    *struct{} `json:"snapshot"`
	LastAckedAt time.Time `json:"last_acknowledged_at"`
	Warnings    []string  `json:"warnings"`
	Checking    []string  `json:"checking"`
	ReloadError string    `json:"reload_error"`
	Halted      string    `json:"halted"`
	Halt        struct {
		Reason   string `json:"reason"`
		Command  string `json:"command"`
		Retrying bool   `json:"retrying"`
	} `json:"halt"`
	Checkpoint struct {
		SavedAt time.Time `json:"saved_at"`
	} `json:"checkpoint"`
	Problems []listedProblem `json:"problems"`
	Losses   []possibleLoss  `json:"possible_losses"`
	Audit    struct {
		Since   time.Time `json:"since"`
		Through time.Time `json:"through"`
		Unknown int       `json:"unknown"`
	} `json:"audit"`
	Sources []status `json:"sources"` // instead of the other fields, if there are several
}

type listedProblem struct {
	ID     string `json:"id"`
	Code   string `json:"code"`
	What   string `json:"what"`
	Reason string `json:"reason"`
	Topic  string `json:"topic"`
	Blocks bool   `json:"blocks_publishing"`
	Rows   struct {
		FirstIDs []string `json:"first_ids"`
	} `json:"rows"`
	Steps []struct {
		Command string `json:"command"`
	} `json:"steps"`
}

// audited returns the commit time up to which the audit is done; zero if it does not run.
func (st status) audited() time.Time { return cmp.Or(st.Audit.Through, st.Audit.Since) }

// lists reports whether a problem has that code.
func (st status) lists(code string) bool { return slices.Contains(st.codes(), code) }

func (st status) codes() (codes []string) {
	for _, p := range st.Problems {
		codes = append(codes, p.Code)
	}
	return codes
}

// problem returns the first with that code, or the zero value.
func (st status) problem(code string) listedProblem {
	if i := slices.Index(st.codes(), code); i >= 0 {
		return st.Problems[i]
	}
	return listedProblem{}
}

// listedFix returns the fix command that a halt lists without --give-up, or "".
func (st status) listedFix() string {
	for _, p := range st.Problems {
		for _, step := range p.Steps {
			if p.Blocks && strings.HasPrefix(step.Command, "outbox-relay fix ") && !strings.Contains(step.Command, "--give-up") {
				return step.Command
			}
		}
	}
	return ""
}

// instance is a relay that can be started many times.
type instance struct {
	*sandbox.Daemon // nil while it is meant to be stopped

	dir, name string
	starts    int
	started   time.Time
	tables    []string // that the process has rules for
}

func (in *instance) running() bool { return in.Daemon != nil && in.Running() }

func (in *instance) logFile() string {
	return filepath.Join(in.dir, fmt.Sprintf("%s-%d.log", in.name, in.starts))
}

// command returns a shell command as an operator would run it on the instance's host.
func (in *instance) command(ctx context.Context, line string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "sh", "-c", "exec "+line)
	cmd.Dir, cmd.Env = in.dir, []string{"PATH=" + in.dir, "GOMAXPROCS=2"}
	if address := in.endpoint(); address != "" {
		cmd.Env = append(cmd.Env, "OUTBOX_RELAY__HTTP__ADDRESS="+string(address))
	}
	return cmd
}

func (in *instance) start(tables []string) {
	in.starts++
	in.tables, in.started = tables, time.Now()
	in.Daemon = get(sandbox.StartDaemon(in.command(context.Background(), "outbox-relay run"), in.logFile()))
}

// endpoint is empty while the relay does not listen.
func (in *instance) endpoint() sandbox.Endpoint {
	if !in.running() {
		return ""
	}
	return in.Endpoint()
}

func (in *instance) status(ctx context.Context) (st status) {
	if err := in.endpoint().Status(ctx, &st); err != nil {
		return status{Cause: "silent", Reason: err.Error()}
	}
	return st
}

// reloads returns the lines of /metrics that count reloads.
func (in *instance) reloads(ctx context.Context, result string) string {
	_, body, _ := in.endpoint().Get(ctx, "/metrics") // no lines then
	_, rest, _ := strings.Cut(string(body), `outbox_relay_config_reloads_total{result="`+result+`"} `)
	count, _, _ := strings.Cut(rest, "\n")
	return count
}

// section is a part of the configuration file.
type section = map[string]any

// baseConfig returns the configuration of the plan, without the tables.
func (r *run) baseConfig() section {
	p := r.plan
	var addresses []string
	for _, n := range r.db.nodes() {
		addresses = append(addresses, n.proxy.Addr())
	}
	source := section{"address": addresses, "user": relayUser, "password": "relay", "heartbeat": "1s"}
	if source["mode"] = p.setup["mode"]; p.is("mode", "binlog") {
		for _, key := range []string{"start", "on_gap", "on_divergence"} {
			source[key] = p.setup[key]
		}
		if r.db.primary.NoGTIDs() {
			source["position"] = "file"
		}
		if p.is("standby", "yes") {
			source["read_from"] = "primary"
		}
	}
	kafka := section{"brokers": []string{r.kafka.bootstrap.Addr()}, "delivery": p.setup["delivery"]}
	if p.is("delivery", "exactly-once") {
		kafka["transaction_timeout"] = "20s"
	}
	config := section{
		"name": r.kafka.name, "source": source, "kafka": kafka, "http": section{"address": "127.0.0.1:0"},
		"checkpoint": section{"store": p.setup["store"], "path": r.checkpointFile(), "interval": "200ms"},
	}
	config["audit"] = section{"enabled": false}
	if p.is("audit", "on") {
		config["audit"] = section{"enabled": true, "delay": auditDelay.String()}
	}
	return config
}

func (r *run) checkpointFile() string { return filepath.Join(r.dir, "checkpoint") }

// set changes a key of the configuration file. It applies from the next start or reload on.
func (r *run) set(name, key string, value any) {
	part, ok := r.config[name].(section)
	if !ok {
		part = section{}
	}
	part[key], r.config[name] = value, part
	r.writeConfig()
}

func (r *run) writeConfig() {
	var rules []section
	for i, table := range r.watched {
		rule := section{"table": "app." + table, "preset": "outbox", "topic": r.kafka.topic(table)}
		rule["after_publish"] = section{"action": r.plan.setup["after"]}
		if r.plan.delays() {
			rule["after_publish"] = checklist.AfterPublish(runRetention)
		}
		if i > 0 && r.plan.is("mode", "binlog") {
			rule["from"] = "snapshot"
		}
		if r.plan.is("shape", "uuid") {
			reader := map[string]string{"binlog": "snapshot", "poll": "poll"}[r.plan.setup["mode"]]
			rule[reader] = section{"order_by": "created_at"}
		}
		if r.plan.hasBadRows() {
			r.exposeToBadRows(rule)
		}
		if i > 0 {
			maps.Copy(rule, r.edit)
		}
		rules = append(rules, rule)
	}
	r.config["tables"] = rules
	config := r.config
	if r.secondSource != "" {
		config = r.splitSources(rules)
	}

	path := filepath.Join(r.dir, "outbox-relay.yaml")
	must(os.WriteFile(path+".new", get(json.MarshalIndent(config, "", "  ")), 0o600))
	must(os.Rename(path+".new", path))
}
