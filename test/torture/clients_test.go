//go:build load

package torture

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

const (
	registers   = 3 // in use at the same time
	registerOps = 50
	opLimit     = 4 * time.Second
)

// input is the input of an operation on a register: the value to write, or "" for a read.
type input string

// registerModel describes how a setting has to behave. The output of an operation is the value that was read; a
// write has none.
var registerModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(before, in, out any) (bool, any) {
		if v := string(in.(input)); v != "" {
			return true, v
		}

		return before.(string) == out.(string), before
	},
	Equal:             func(a, b any) bool { return a == b },
	DescribeOperation: func(in, out any) string { return fmt.Sprintf("write %q, saw %q", in, out) },
}

// register is a setting with the history of operations on it.
type register struct {
	key     string
	started int

	mu  sync.Mutex
	ops []porcupine.Operation
}

func (r *register) add(op porcupine.Operation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ops = append(r.ops, op)
}

// check reports whether the history is linearizable. A history that cannot be checked in time counts as wrong.
func (r *register) check() (ok bool, report string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	res := porcupine.CheckOperationsTimeout(registerModel, r.ops, time.Minute)
	if res == porcupine.Ok {
		return true, ""
	}

	slices.SortFunc(r.ops, func(a, b porcupine.Operation) int { return int(a.Call - b.Call) })
	var b strings.Builder
	fmt.Fprintf(&b, "the history of %s is not linearizable (%s)\n", r.key, res)
	for _, op := range r.ops {
		fmt.Fprintf(&b, "%s..%s client %d %s\n",
			time.Duration(op.Call), time.Duration(op.Return), op.ClientId, registerModel.DescribeOperation(op.Input, op.Output))
	}

	return false, b.String()
}

// clients use the settings of one organization through the load balancer.
type clients struct {
	l           *lab
	org         string
	api         *client.Client // authenticates with an API key
	fileAPI     *client.Client // likewise, for the organization of the files
	begin       time.Time
	largeValues atomic.Bool // createSetting writes large values
	manyFiles   atomic.Bool // uploadFile fills the write buffer and the log quickly

	lost map[string]bool // acknowledged settings and files that a node has lacked; only for the test's goroutine

	values, reads, writes, unknown, refused atomic.Int64

	mu           sync.Mutex
	current      [registers]*register
	all          []*register
	acknowledged map[string]string // settings that were created once and acknowledged: key to value
	files        []int64           // numbers of the files whose upload was acknowledged
	probes       []*probe          // in the order in which they started
}

// newClients creates the organizations and their API keys.
func newClients(l *lab, org string) *clients {
	c := &clients{l: l, org: org, begin: time.Now(), acknowledged: map[string]string{}, lost: map[string]bool{}}
	c.api = l.newOrganization(org)
	c.fileAPI = l.newOrganization(c.fileOrg())
	return c
}

// newOrganization creates an organization, and returns a client with an API key for it.
func (l *lab) newOrganization(org string) *client.Client {
	admin := l.client(l.frontAPI)
	l.retryCall(admin, client.Op{Name: "organizations.create", Body: map[string]string{"name": org}}, nil)
	l.retryCall(admin, client.Op{
		Name:   "environments.create",
		Params: map[string]string{"org": org},
		Body:   map[string]string{"name": "e"},
	}, nil)

	var key struct{ Token string }
	op := client.Op{
		Name:   "applicationkeys.create",
		Params: map[string]string{"org": org},
		Body:   map[string]any{"name": "torture", "method": "TOKEN", "group": "admin"},
	}

	l.retryCall(admin, op, &key)
	return l.clientOf(client.Config{URL: l.frontAPI, AppKey: key.Token, HTTP: l.http})
}

func (c *clients) now() int64 { return time.Since(c.begin).Nanoseconds() }

// The time between two operations of a client.
const (
	fastPace = 15 * time.Millisecond
	slowPace = 250 * time.Millisecond // leaves most of the processors to others during a long run
)

// run starts the clients. The returned function stops them and waits for them.
func (c *clients) run(r *rand.Rand, pace time.Duration) (stop func()) {
	ended := make(chan struct{})
	var wg sync.WaitGroup
	start := func(pace time.Duration, do func(r *rand.Rand)) {
		cr := rand.New(rand.NewPCG(r.Uint64(), 0))
		wg.Go(func() {
			tick := time.NewTicker(pace)
			defer tick.Stop()
			for {
				select {
				case <-ended:
					return
				case <-tick.C:
					do(cr)
				}
			}
		})
	}

	for id := range 6 {
		start(pace, func(r *rand.Rand) { c.useRegister(id, r) })
	}

	for range 2 {
		start(2*pace, func(*rand.Rand) { c.createSetting() })
	}

	start(30*time.Millisecond, c.uploadFile)
	start(probeInterval, func(*rand.Rand) { wg.Go(c.probe) })

	return func() {
		close(ended)
		wg.Wait()
	}
}

func (c *clients) pick(r *rand.Rand) *register {
	c.mu.Lock()
	defer c.mu.Unlock()

	i := r.IntN(registers)
	if p := c.current[i]; p == nil || p.started >= registerOps {
		c.current[i] = &register{key: fmt.Sprint("r-", len(c.all))}
		c.all = append(c.all, c.current[i])
	}

	c.current[i].started++
	return c.current[i]
}

// useRegister reads or writes a register, and records the operation unless it certainly had no effect.
func (c *clients) useRegister(id int, r *rand.Rand) {
	p := c.pick(r)
	ctx, cancel := context.WithTimeout(c.l.t.Context(), opLimit)
	defer cancel()

	op := porcupine.Operation{ClientId: id, Input: input(""), Output: "", Call: c.now()}
	if r.IntN(2) == 0 {
		got, err := c.get(ctx, c.api, p.key)
		if err != nil {
			c.refused.Add(1)
			return
		}

		c.reads.Add(1)
		op.Output = got
		op.Return = c.now()
		p.add(op)
		return
	}

	value := fmt.Sprint("v", c.values.Add(1))
	err := c.put(ctx, p.key, value)
	op.Input = input(value)
	op.Return = c.now()
	switch model.CodeOf(err) {
	case "":
		c.writes.Add(1)
	case model.Unavailable, model.Forbidden: // Forbidden while a disk is full
		c.refused.Add(1)
		return
	default:
		c.unknown.Add(1)
		op.Return = math.MaxInt64
	}

	p.add(op)
}

func (c *clients) op(name, key string, body any) client.Op {
	op := client.Op{Name: name, Level: "organization", Params: map[string]string{"org": c.org}, Body: body}
	if key != "" {
		op.Params["key"] = key
	}

	return op
}

// get returns the value of a setting, "" for a missing one.
func (c *clients) get(ctx context.Context, at *client.Client, key string) (string, error) {
	var doc struct{ Value string }
	err := at.Call(ctx, c.op("settings.show", key, nil), &doc)
	if model.CodeOf(err) == model.NotFound {
		return "", nil
	}

	return doc.Value, err
}

// put updates a setting, or creates it if it is missing. It returns the error of the last request; the requests
// before it had no effect.
func (c *clients) put(ctx context.Context, key, value string) error {
	body := map[string]any{"key": key, "value": value}
	err := c.api.Call(ctx, c.op("settings.update", key, body), nil)
	if model.CodeOf(err) == model.NotFound {
		if err = c.api.Call(ctx, c.op("settings.create", "", body), nil); model.CodeOf(err) == model.Conflict {
			err = c.api.Call(ctx, c.op("settings.update", key, body), nil)
		}
	}

	return err
}

// createSetting creates a setting that is never changed.
func (c *clients) createSetting() {
	ctx, cancel := context.WithTimeout(c.l.t.Context(), opLimit)
	defer cancel()

	n := c.values.Add(1)
	key := fmt.Sprint("j-", n)
	value := fmt.Sprint("w", n)
	if c.largeValues.Load() {
		value += strings.Repeat("-", 32<<10)
	}

	if c.api.Call(ctx, c.op("settings.create", "", map[string]any{"key": key, "value": value}), nil) == nil {
		c.mu.Lock()
		c.acknowledged[key] = value
		c.mu.Unlock()
	}
}

// settings returns the organization's settings as a node reports them: the values, and the complete response.
func (c *clients) settings(node int) (map[string]string, string) {
	c.l.t.Helper()
	at := c.l.client(c.l.site.Nodes[node].API())
	var text []byte
	c.l.waitFor("the settings on node "+c.l.site.Nodes[node].Name, func(ctx context.Context) (bool, error) {
		err := at.Call(ctx, c.op("settings.list", "", nil), &text)
		return err == nil, err
	})

	var list struct {
		Items []struct{ Key, Value string }
	}
	if err := json.Unmarshal(text, &list); err != nil {
		c.l.t.Fatal(err)
	}

	out := map[string]string{}
	for _, s := range list.Items {
		out[s.Key] = s.Value
	}

	return out, string(text)
}

// countLost counts the acknowledged settings that a node lacks or holds with another value, and all
// acknowledged settings.
func (c *clients) countLost() (lost, acked int) {
	c.mu.Lock()
	before := make(map[string]string, len(c.acknowledged))
	for k, v := range c.acknowledged {
		before[k] = v
	}

	c.mu.Unlock()
	for i := range c.l.site.Nodes {
		have, _ := c.settings(i)
		for k, v := range before {
			if have[k] != v {
				lost++
				c.lost[k] = true
				c.l.t.Errorf("%s was acknowledged, but is %.20q on %s", k, have[k], c.l.site.Nodes[i].Name)
			}
		}
	}

	return lost, len(before)
}

// waitForAgreement waits until all nodes report the same settings. A write whose client gave up may still take
// effect meanwhile.
func (c *clients) waitForAgreement() {
	c.l.t.Helper()
	c.l.waitFor("the nodes to hold the same settings after the last write", func(context.Context) (bool, error) {
		first, text := c.settings(0)
		for i := range c.l.site.Nodes[1:] {
			other, more := c.settings(i + 1)
			if more != text {
				return false, fmt.Errorf("%s and %s differ in: %s",
					c.l.site.Nodes[0].Name, c.l.site.Nodes[i+1].Name, differences(first, other))
			}
		}

		return true, nil
	})
}

// differences names the keys whose values differ between two nodes.
func differences(a, b map[string]string) string {
	var keys []string
	for k := range a {
		if other, ok := b[k]; !ok || other != a[k] {
			keys = append(keys, k)
		}
	}

	for k := range b {
		if _, ok := a[k]; !ok {
			keys = append(keys, k)
		}
	}

	if len(keys) == 0 {
		return "fields other than the values"
	}

	slices.Sort(keys)
	return strings.Join(keys, ", ")
}

// check checks all histories and settings after the clients have stopped.
func (c *clients) check() {
	t := c.l.t
	for i := range c.l.site.Nodes {
		call := c.now()
		have, _ := c.settings(i)
		ret := c.now()
		for _, p := range c.all {
			p.add(porcupine.Operation{ClientId: 100 + i, Input: input(""), Output: have[p.key], Call: call, Return: ret})
		}
	}

	c.waitForAgreement()
	for _, p := range c.all {
		if ok, report := p.check(); !ok {
			t.Error(report)
		}
	}

	c.checkFiles(len(c.files))
	t.Logf("%d files", len(c.files))
	lost, acked := c.countLost()
	t.Logf("%d histories, %d reads, %d writes, %d of unknown outcome, %d refused; %d settings created, %d lost",
		len(c.all), c.reads.Load(), c.writes.Load(), c.unknown.Load(), c.refused.Load(), acked, lost)
}

// waitForEnough waits until the clients have done enough operations for a meaningful test.
func (c *clients) waitForEnough() {
	c.l.waitFor("enough operations", func(context.Context) (bool, error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		return len(c.all) >= 5 && len(c.acknowledged) >= 100 && c.reads.Load() >= 200 && c.writes.Load() >= 200, nil
	})
}

// acknowledgedWrites returns how many writes of all kinds have succeeded.
func (c *clients) acknowledgedWrites() int {
	c.mu.Lock()
	defer c.mu.Unlock()

	sum := int(c.writes.Load()) + len(c.acknowledged) + len(c.files)
	for _, p := range c.probes {
		if p.succeeded {
			sum++
		}
	}

	return sum
}
