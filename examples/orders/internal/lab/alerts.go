package lab

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"go.yaml.in/yaml/v3"

	"outbox-relay/examples/orders/internal/shop"
)

// scrapeTimeout keeps one process that hangs from hiding the alerts of the others.
const scrapeTimeout = 3 * time.Second

// Alert is a rule whose condition holds for a service, the halt of a relay, or a process that hangs.
type Alert struct {
	Name    string    `json:"name"`
	Service shop.Role `json:"service"`
	Summary string    `json:"summary"`
}

type rule struct {
	Alert, Expr string
	Annotations struct{ Summary string }
}

var alertRules = sync.OnceValues(func() ([]rule, error) {
	var file struct{ Groups []struct{ Rules []rule } }
	if err := yaml.Unmarshal(shop.Alerts, &file); err != nil {
		return nil, err
	}
	return file.Groups[0].Rules, nil
})

// holds evaluates a rule of the form "series > number", without its "for" delay. Other rules are never known.
func (r rule) holds(values map[string]float64) (holds, known bool) {
	var series string
	var limit float64
	_, err := fmt.Sscanf(r.Expr, "%s > %g", &series, &limit)
	value, ok := values[series]
	known = err == nil && ok && !math.IsNaN(value)
	return known && value > limit, known
}

// Alerts returns the halts of the relays, and the threshold rules of shop.Alerts that hold now. It leaves out processes
// that are down. A process that hangs gets an alert for that, so that its other alerts do not seem to be resolved.
func (s *System) Alerts(ctx context.Context) ([]Alert, error) {
	rules, err := alertRules()
	ctx, cancel := context.WithTimeout(ctx, scrapeTimeout)
	defer cancel()

	roles := slices.Concat(relayRoles, shop.Services)
	found := make([][]Alert, len(roles))
	var scrapes sync.WaitGroup
	for i, role := range roles {
		scrapes.Go(func() {
			if found[i] = s.alertsOf(ctx, role, rules); ctx.Err() != nil {
				found[i] = []Alert{{"No response", role, "its alerts are unknown"}}
			}
		})
	}
	scrapes.Wait()
	return slices.Concat(found...), err
}

func (s *System) alertsOf(ctx context.Context, role shop.Role, rules []rule) (alerts []Alert) {
	if isRelay(role) {
		if halt, halted, _ := s.poisonHalt(ctx, role); halted {
			alerts = append(alerts, Alert{"Halted", role, halt.What + ". The relay's status page has the repair."})
		}
		return alerts
	}

	values, _ := s.Metrics(ctx, role)
	for _, r := range rules {
		if holds, _ := r.holds(values); holds {
			alerts = append(alerts, Alert{r.Alert, role, r.Annotations.Summary})
		}
	}
	return alerts
}

// alert waits until the condition of a rule holds, or no longer holds.
func alert(role shop.Role, name string, want bool) action {
	return eventually(func(ctx context.Context, r *Run) error {
		rules, err := alertRules()
		if err != nil {
			return err
		}
		values, err := r.Metrics(ctx, role)
		if err != nil {
			return err
		}
		holds, known := rules[slices.IndexFunc(rules, func(r rule) bool { return r.Alert == name })].holds(values)
		if !known {
			return fmt.Errorf("%s has no value for %s", role, name)
		}
		return expect(name, holds, want)
	})
}
