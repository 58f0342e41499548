package relay

// waitsForQuota reports whether a quota explains a late checkpoint. Under exactly-once, a save waits for the records
// before it.
func waitsForQuota(st *Status, sink SinkStats) bool {
	return sink.Throttled && st.Checkpoint.Error == "" && st.LeaseErr == ""
}
