//go:build lab

package company

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// The applications.
const (
	shop = "shop"
	wiki = "wiki"
)

const (
	writeInterval  = 500 * time.Millisecond
	requestTimeout = 3 * time.Second

	// longestGap is how long an application may accept no record before that counts as an interruption. Single requests
	// do fail while a service restarts, or until the balancer has noticed a dead host. Customers repeat those.
	longestGap = 10 * time.Second
)

// period is a span of time. Its end is zero while it lasts.
type period struct{ start, end time.Time }

func (p *period) overlaps(other *period) bool { return !p.endsBefore(other) && !other.endsBefore(p) }

func (p *period) endsBefore(other *period) bool { return !p.end.IsZero() && p.end.Before(other.start) }

// ledger is what customers have experienced with one application.
type ledger struct {
	acknowledged []string
	failures     int
	lastSuccess  time.Time
	lastError    error

	interruptions []interruptedPeriod // that the test has yet to judge
	excuses       []*period
}

type interruptedPeriod struct {
	period
	cause error // of the last failed request
}

// customers write numbered records to Prod's applications through its balancer. The methods are safe for concurrent
// use.
type customers struct {
	client *http.Client

	mu      sync.Mutex
	ledgers map[string]*ledger
}

// startCustomers writes records until the test ends.
func (c *company) startCustomers(balancer *host) *customers {
	all := &customers{client: c.ca.Client(balancer.Address), ledgers: map[string]*ledger{}}
	all.client.Timeout = requestTimeout
	for _, application := range []string{shop, wiki} {
		all.ledgers[application] = &ledger{lastSuccess: time.Now()}
	}

	for application := range all.ledgers {
		number := 0
		c.repeat(writeInterval, func() {
			number++
			all.write(application, fmt.Sprint("record-", number))
		})
	}

	return all
}

// repeat calls a function in the background, at an interval, until the test ends.
func (l *lab) repeat(interval time.Duration, call func()) {
	var running sync.WaitGroup
	l.t.Cleanup(running.Wait)
	running.Go(func() {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()

		for {
			select {
			case <-l.t.Context().Done():
				return
			case <-ticker.C:
				call()
			}
		}
	})
}

func (all *customers) write(application, record string) {
	_, _, err := request(all.client, http.MethodPost, "https://"+domain(application, prod), application, record)

	all.mu.Lock()
	defer all.mu.Unlock()

	l := all.ledgers[application]
	if err != nil {
		l.failures++
		l.lastError = err
		return
	}

	now := time.Now()
	if now.Sub(l.lastSuccess) > longestGap {
		l.interruptions = append(l.interruptions, interruptedPeriod{period{l.lastSuccess, now}, l.lastError})
	}

	l.lastSuccess = now
	l.acknowledged = append(l.acknowledged, record)
}

// excuse permits the interruptions of applications that overlap with the time until end is called.
func (all *customers) excuse(applications ...string) (end func()) {
	all.mu.Lock()
	defer all.mu.Unlock()

	excused := &period{start: time.Now()}
	for _, application := range applications {
		all.ledgers[application].excuses = append(all.ledgers[application].excuses, excused)
	}

	return func() {
		all.mu.Lock()
		defer all.mu.Unlock()

		excused.end = time.Now()
	}
}

// acknowledged returns the records that an application has accepted so far.
func (all *customers) acknowledged(application string) []string {
	all.mu.Lock()
	defer all.mu.Unlock()

	return slices.Clone(all.ledgers[application].acknowledged)
}

// checkServing returns an error unless an application has accepted a record after a point in time.
func (all *customers) checkServing(application string, after time.Time) error {
	all.mu.Lock()
	defer all.mu.Unlock()

	if l := all.ledgers[application]; l.lastSuccess.Before(after) {
		gap := time.Since(l.lastSuccess).Round(time.Second)
		return fmt.Errorf("it has accepted nothing for %s: %w", gap, l.lastError)
	}

	return nil
}

// takeInterruptions returns an application's interruptions without an excuse since the last call.
func (all *customers) takeInterruptions(application string) []interruptedPeriod {
	all.mu.Lock()
	defer all.mu.Unlock()

	l := all.ledgers[application]
	unexcused := slices.DeleteFunc(l.interruptions, func(interrupted interruptedPeriod) bool {
		return slices.ContainsFunc(l.excuses, interrupted.overlaps)
	})
	l.interruptions = nil
	return unexcused
}

// String summarizes the requests.
func (all *customers) String() string {
	all.mu.Lock()
	defer all.mu.Unlock()

	var parts []string
	for _, application := range []string{shop, wiki} {
		l := all.ledgers[application]
		part := fmt.Sprintf("%s: %d records, %d failed requests", application, len(l.acknowledged), l.failures)
		parts = append(parts, part)
	}

	return strings.Join(parts, "; ")
}

func domain(application, environment string) string {
	if environment == staging {
		return application + ".staging.example.com"
	}

	return application + ".example.com"
}

// request returns the version and the records in an application's response. It is an error if the request fails, or if
// something else than that application responds.
func request(client *http.Client, method, url, application, body string) (version string, records []string, err error) {
	r, err := http.NewRequestWithContext(context.Background(), method, url, strings.NewReader(body))
	if err != nil {
		return "", nil, err
	}

	response, err := client.Do(r)
	if err != nil {
		return "", nil, err
	}
	defer response.Body.Close()

	page, err := io.ReadAll(response.Body)
	if err != nil {
		return "", nil, err
	}

	words := strings.Fields(string(page))
	if response.StatusCode != http.StatusOK || len(words) < 2 || words[0] != application {
		return "", nil, fmt.Errorf("%s responds with %s: %.80q", url, response.Status, page)
	}

	return words[1], words[2:], nil
}
