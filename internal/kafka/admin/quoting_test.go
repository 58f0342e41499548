package admin_test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/kafka/admin"
)

func TestKafkaCommandsKeepNamesAsSingleShellWords(t *testing.T) {
	t.Parallel()
	const brokers, user, name = "[::1]:9092", "o'brien", "my name"
	c := admin.Commands{Brokers: brokers, User: user}
	for command, want := range map[string][]string{
		c.CreateTopic(name, 1, 1):                           {brokers, name},
		c.CreateTopic(name, 1, 0, "cleanup.policy=compact"): {brokers, name},
		c.AlterTopic(name, "cleanup.policy=compact"):        {brokers, name},
		c.Allow(admin.CheckpointTopic(name)):                {brokers, name, "User:" + user},
		c.Allow(admin.Transactions(name)):                   {brokers, name, "User:" + user},
	} {
		out, err := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s\n' `+command).Output()
		for _, word := range want {
			if err != nil || !slices.Contains(strings.Split(string(out), "\n"), word) {
				t.Errorf("the shell does not find %q in %s: %v", word, command, err)
			}
		}
	}
}

func TestACLCommandsKeepNamesAsOneWord(t *testing.T) {
	t.Parallel()
	got := admin.Commands{Brokers: "[::1]:9092", User: "o'brien"}.Allow(admin.ACL{Resource: "group", Name: "a; b"})
	if want := `'[::1]:9092' --add --allow-principal 'User:o'\''brien' --group 'a; b'`; !strings.HasSuffix(got, want) {
		t.Errorf("got %s, want it to end in %s", got, want)
	}
}
