package main

import (
	"database/sql"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"
)

// soakPlan is repeated on one process. It adds nothing that the relay would have to keep, such as a topic.
const soakPlan = "routine after=mark large-transaction change-key change-value restart-mysql change-key " +
	"rotate-passwords change-value restart-kafka change-key migrate change-value expire-records"

// ruleChanges fill the checkpoint's history of rules, so that it is at its limit before the peaks are compared.
const ruleChanges = 64

// maxGrowth bounds a late peak, as a multiple of the early one.
const maxGrowth = 1.2

// resource is something that a process can leak.
type resource string

const (
	goroutines      resource = "goroutines"
	openFiles       resource = "open files"
	connections     resource = "connections"
	heapBytes       resource = "heap bytes"
	temporaryFiles  resource = "temporary files"
	checkpointBytes resource = "checkpoint bytes"
)

var resources = []resource{goroutines, openFiles, connections, heapBytes, temporaryFiles, checkpointBytes}

var resourceMetrics = map[string]resource{
	"go_goroutines":                goroutines,
	"process_open_fds":             openFiles,
	"go_memstats_heap_inuse_bytes": heapBytes,
}

// peaks has the highest use of each resource in each ninth of a soak: five minutes of 45.
type peaks struct {
	began  time.Time
	length time.Duration

	mu     sync.Mutex
	ninths map[resource][9]float64
}

func (p *peaks) add(r resource, value float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := min(9*time.Since(p.began)/p.length, 8)
	ninths := p.ninths[r]
	ninths[i] = max(ninths[i], value)
	p.ninths[r] = ninths
}

// judge prints the peaks. In a soak of 45 minutes, it compares the last ten with minutes 10 to 20.
func (p *peaks) judge(out io.Writer) (faults []fault) {
	for _, r := range resources {
		ninths, measured := p.ninths[r]
		early := max(ninths[2], ninths[3])
		late := max(ninths[7], ninths[8])
		detail := fmt.Sprintf("early peak %.0f, late peak %.0f; each ninth: %.0f", early, late, ninths)
		fmt.Fprintf(out, "%-17s %s\n", r, detail)
		if !measured || late > maxGrowth*early {
			faults = append(faults, fault{"the " + string(r) + " do not level off", detail})
		}
	}
	return faults
}

// executeSoak repeats a plan on a single process, and also judges whether that grows. It needs Linux.
func executeSoak(b binaries, p plan, length time.Duration, out io.Writer) result {
	var growth []fault
	res := runEpisode(b, p, length+episodeLimit, func(e *episode) {
		e.config["limits"].(section)["buffer"] = "8MiB" // the large transaction goes to disk
		e.goLive(1)
		in := e.instances[0]
		db := e.primary.DB(e, "")
		used := &peaks{began: time.Now(), length: length, ninths: map[resource][9]float64{}}
		stop := repeat(500*time.Millisecond, func() { e.sample(in, db, used) })
		defer stop()
		for range ruleChanges {
			e.rules[0]["key"] = e.newName("v") + "-{aggregate_id}"
			e.writeConfig()
			e.reload()
		}
		for time.Since(used.began) < length {
			e.perform(p.steps[e.steps%len(p.steps)])
			if e.steps%len(p.steps) == 0 { // a file in use lasts too briefly to be sampled, so count those that stay
				used.add(temporaryFiles, float64(e.countTemporaryFiles(in)))
			}
		}
		stop()
		growth = used.judge(out)
		e.failed = len(growth) > 0
	})
	res.faults = append(res.faults, growth...)
	return res
}

// sample measures what it can: MySQL may be restarting.
func (e *episode) sample(in *instance, db *sql.DB, used *peaks) {
	first, second := e.scrape(in), e.scrape(in)
	for r, value := range first {
		if r == goroutines { // a scrape counts its own workers, of which it can start one for each collector
			value = min(value, second[r])
		}
		used.add(r, value)
	}
	used.add(connections, float64(countDescriptors(in, "socket:")))
	var size float64
	err := db.QueryRowContext(e.ctx, "SELECT SUM(LENGTH(checkpoint)) FROM outbox_relay.checkpoints").Scan(&size)
	if err == nil {
		used.add(checkpointBytes, size)
	}
}

// scrape returns the resources that are in the metrics.
func (e *episode) scrape(in *instance) map[resource]float64 {
	values := map[resource]float64{}
	_, metrics, _ := in.endpoint().Get(e.ctx, "/metrics")
	for line := range strings.Lines(string(metrics)) {
		name, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		value, err := strconv.ParseFloat(text, 64)
		if r := resourceMetrics[name]; r != "" && err == nil {
			values[r] = value
		}
	}
	return values
}

// countTemporaryFiles includes those that are open and have no name any more.
func (e *episode) countTemporaryFiles(in *instance) int {
	return len(get(os.ReadDir(e.path(spoolDir)))) + countDescriptors(in, e.path(spoolDir))
}

// countDescriptors counts the open files whose names in proc(5) have that prefix.
func countDescriptors(in *instance, prefix string) (count int) {
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", in.Pid())) // the pattern is valid
	for _, link := range links {
		name, _ := os.Readlink(link) // it may be closed by now
		if strings.HasPrefix(name, prefix) {
			count++
		}
	}
	return count
}
