package day

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/url"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/test/site"
)

const (
	// tenantsVariable turns the test program into the clients of the small organizations. In a process of their own, they
	// don't wait for the goroutines and the garbage collections of thousands of agents.
	tenantsVariable = "MUSTER_DAY_TENANTS"
	requestInterval = 50 * time.Millisecond
	// writeEvery is the number of requests for each one that changes a setting. The others list hosts.
	writeEvery = 7
)

type tenantLogin struct {
	Org, Key  string
	Addresses []string
}

func TestMain(m *testing.M) {
	if logins := os.Getenv(tenantsVariable); logins != "" {
		log.Fatal(sendRequests(logins))
	}

	os.Exit(m.Run())
}

// sendRequests prints the duration or the error of each request, until the process is killed. It keeps its pace when
// responses are late, so that a pause counts for every request that it would have delayed.
func sendRequests(encodedLogins string) error {
	var logins []tenantLogin
	if err := json.Unmarshal([]byte(encodedLogins), &logins); err != nil {
		return err
	}

	var clients []*client.Client
	for _, login := range logins {
		c, err := newClient(login.Addresses, login.Key)
		if err != nil {
			return err
		}

		clients = append(clients, c)
	}

	ticker := time.NewTicker(requestInterval)
	for n := 0; ; n++ {
		<-ticker.C
		go func() {
			i := n % len(logins)
			start := time.Now()
			if err := call(context.Background(), clients[i], tenantRequest(logins[i].Org, n), nil); err != nil {
				fmt.Println(err)
				return
			}

			fmt.Println(time.Since(start))
		}()
	}
}

func tenantRequest(org string, n int) client.Op {
	if n%writeEvery != 0 {
		return client.Op{Name: "fleet.hosts.list", Params: map[string]string{"org": org}}
	}

	return client.Op{
		Name:   "settings.bulk",
		Level:  "environment",
		Params: map[string]string{"org": org, "env": "Prod"},
		Query:  url.Values{"no_delete": {"true"}},
		Body:   map[string]any{"newOrUpdatedSettings": []any{map[string]any{"key": "counter", "value": n}}},
	}
}

// latencies collects the durations of the small organizations' requests.
type latencies struct {
	mu      sync.Mutex
	samples []time.Duration
}

// take returns the durations of the requests that have ended since the last call.
func (l *latencies) take() []time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()

	samples := l.samples
	l.samples = nil
	return samples
}

func (l *latencies) add(sample time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.samples = append(l.samples, sample)
}

// startTenants makes the small organizations send requests until the test ends. A failed request fails the test.
func (in *installation) startTenants() *latencies {
	t := in.t
	var logins []tenantLogin
	for i, tenant := range in.small {
		logins = append(logins, tenantLogin{tenant.name, tenant.apiKey, rotate(in.apiAddresses(), i)})
	}

	self, err := os.Executable()
	must(t, err)
	cmd := exec.CommandContext(t.Context(), self)
	cmd.Env = []string{tenantsVariable + "=" + string(model.ToJSON(logins))}
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, site.StartChild(cmd))

	collected := &latencies{}
	var reader sync.WaitGroup
	t.Cleanup(reader.Wait)
	reader.Go(func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			sample, err := time.ParseDuration(lines.Text())
			if err != nil {
				t.Error("a request of a small organization has failed:", lines.Text())
			}

			collected.add(sample)
		}

		if err := cmd.Wait(); t.Context().Err() == nil {
			t.Error("the small organizations have stopped:", err)
		}
	})

	return collected
}
