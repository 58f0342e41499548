package config

import (
	"errors"
	"io/fs"
	"os/exec"

	"outbox-relay/internal/support/tlsfault"
)

// FileFaults finds what cannot be used of the files and programs that give
// passwords and certificates, now. It is meant for a start: later they may come
// and go. Without kafka the section of that name is left out.
func (c *Config) FileFaults(kafka bool) []Fault {
	faults := c.httpFileFaults()
	unused := func(path string) bool {
		return below(path, "source") && len(c.Sources) > 0 || below(path, "kafka") && !kafka ||
			below(path, "checkpoint") && len(c.Checkpoint.Addresses) == 0
	}
	checkTLS := func(path string, t *TLS) {
		if unused(path) {
			return
		}
		if _, err := t.Config("localhost"); err != nil {
			advice := &valueError{err.Error(), "make the file readable by the relay's user"}
			if !errors.Is(err, fs.ErrPermission) && !errors.Is(err, fs.ErrNotExist) {
				advice.hint = tlsfault.FileRemedy(path, err, "check that this is the right file")
			}
			errors.As(err, &advice)
			faults = append(faults, c.Fault(path, advice.message, advice.hint))
		}
	}
	own := *c
	own.eachSection(func(path string, s *Secret) {
		if !unused(path) {
			faults = append(faults, c.secretFaults(path, s)...)
		}
	})
	own.eachSection(checkTLS)
	checkTLS("kafka.sasl.token_ca", &TLS{CA: c.Kafka.SASL.OAuth.TokenCA})
	checkTLS("schema_registry.token_ca", &TLS{CA: c.SchemaRegistry.OAuth.TokenCA})
	if kafka {
		faults = append(faults, c.kerberosFileFaults()...)
	}
	return faults
}

// secretFaults does not run a command: that it fails can pass.
func (c *Config) secretFaults(section string, s *Secret) []Fault {
	switch {
	case s.File != "":
		if _, err := readSecretFile(s.File); err != nil {
			return []Fault{c.Fault(section+".password_file", err.Error(), "make the file readable by the relay's user")}
		}
	case len(s.Command) > 0:
		if _, err := exec.LookPath(s.Command[0]); err != nil {
			return []Fault{c.Fault(section+".password_command", err.Error(), "name a program that the relay's user may run")}
		}
	}
	return nil
}
