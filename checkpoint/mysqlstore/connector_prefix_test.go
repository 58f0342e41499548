package mysqlstore

import (
	"errors"
	"fmt"
	"testing"
)

func TestARefusedLoginOmitsTheDriversFunctionName(t *testing.T) {
	t.Parallel()
	refusal := errors.New("ERROR 1045 (28000): Access denied")
	err := loginError{fmt.Errorf("handleAuthResult: %w", refusal)}
	if err.Error() != refusal.Error() || !errors.Is(err, refusal) {
		t.Errorf("got %q, want %q with the refusal in its chain", err, refusal)
	}
}
