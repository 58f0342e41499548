package e2e

// FirstConfig returns the configuration of a relay with the default options.
func (s *Site) FirstConfig() string { return s.config(RelayOptions{Checkpoint: s.CheckpointPath()}) }
