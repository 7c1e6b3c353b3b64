//go:build lab

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/rpc"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/cmd/muster/internal/serve"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/simulate"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
)

// farmVariable is the environment variable that makes the test binary run `muster server`. It contains the address of
// the farm.
const farmVariable = "MUSTER_TEST_FARM"

func init() {
	if at := os.Getenv(farmVariable); at != "" {
		os.Exit(serveWithFarm(at, os.Args[1:]))
	}
}

// serveWithFarm runs `muster server` with the farm as its only driver.
func serveWithFarm(at string, args []string) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	cmd := serve.ServerCommand(version, &drivers.Set{Any: farmhand{at}})
	cmd.SetArgs(args[1:])
	if err := cmd.ExecuteContext(ctx); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return exitFailed
	}

	return exitDone
}

// farm runs simulated machines for nodes in other processes, so that they continue when a node is killed.
type farm struct{ d *simulate.Driver }

// FarmCall is a request to the farm.
type FarmCall struct {
	Do     string
	Call   FarmMachine
	Spec   drivers.Spec
	Action drivers.Action
	Image  model.Image
}

// FarmMachine is the part of a drivers.Call that the farm needs. gob cannot encode the rest.
type FarmMachine struct {
	Key, Handle string
	Epoch, Term uint64
	Settings    map[string]json.RawMessage
	Properties  map[string]string
	Owner       drivers.Owner
}

func farmMachine(c drivers.Call) FarmMachine {
	return FarmMachine{c.Key, c.Handle, c.Epoch, c.Term, c.Settings, c.Properties, c.Owner}
}

// FarmAnswer is the response of the farm.
type FarmAnswer struct {
	Machine    drivers.Machine
	Console    drivers.Console
	Images     []model.Image
	Parameters []model.Parameter
	About      drivers.Description
	Error      string
	Final      bool
}

// Ask calls a method of the driver.
func (f *farm) Ask(q FarmCall, a *FarmAnswer) error {
	ctx := context.Background()
	m := q.Call
	call := drivers.Call{
		Key:        m.Key,
		Handle:     m.Handle,
		Epoch:      m.Epoch,
		Term:       m.Term,
		Settings:   m.Settings,
		Properties: m.Properties,
		Owner:      m.Owner,
	}

	var err error
	switch q.Do {
	case "describe":
		a.About = f.d.Describe()
	case "create":
		a.Machine, err = f.d.Create(ctx, call, q.Spec)
	case "attach":
		a.Machine, err = f.d.Attach(ctx, call, q.Spec)
	case "status":
		a.Machine, err = f.d.Status(ctx, call)
	case "destroy":
		err = f.d.Destroy(ctx, call)
	case "power":
		err = f.d.Power(ctx, call, q.Action)
	case "console":
		a.Console, err = f.d.Console(ctx, call)
	case "images":
		a.Images, err = f.d.Images(ctx, call)
	case "parameters":
		a.Parameters = f.d.ImageParameters()
	case "image":
		err = f.d.CreateImage(ctx, call, q.Image)
	default:
		return fmt.Errorf("the farm does not %s", q.Do)
	}

	if err != nil {
		a.Error = err.Error()
		a.Final = drivers.IsFinal(err)
	}

	return nil
}

// newFarm starts a farm whose agents connect to the hubs at urls, and returns its address.
func newFarm(t *testing.T, dir string, urls []string) string {
	t.Helper()
	d, err := simulate.New(simulate.Options{Dir: dir, URLs: urls, Log: discard(), Version: version})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(d.Close)
	s := rpc.NewServer()
	if err := s.RegisterName("Farm", &farm{d}); err != nil {
		t.Fatal(err)
	}

	l, err := net.Listen("tcp", loopback+":0")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}

			go s.ServeConn(conn)
		}
	}()

	return l.Addr().String()
}

// farmhand is a driver that calls the farm.
type farmhand struct{ at string }

func (h farmhand) ask(ctx context.Context, q FarmCall) (a FarmAnswer, err error) {
	q.Spec.Render = nil // the farm renders nothing
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", h.at)
	if err != nil {
		return a, err
	}

	c := rpc.NewClient(conn)
	err = c.Call("Farm.Ask", q, &a)
	err = errors.Join(err, c.Close())
	if err == nil && a.Error != "" {
		err = errors.New(a.Error)
		if a.Final {
			err = drivers.Final(err)
		}
	}

	return a, err
}

func (h farmhand) Describe() drivers.Description {
	a, _ := h.ask(context.Background(), FarmCall{Do: "describe"})
	return a.About
}

func (h farmhand) Create(ctx context.Context, c drivers.Call, s drivers.Spec) (drivers.Machine, error) {
	a, err := h.ask(ctx, FarmCall{Do: "create", Call: farmMachine(c), Spec: s})
	return a.Machine, err
}

func (h farmhand) Attach(ctx context.Context, c drivers.Call, s drivers.Spec) (drivers.Machine, error) {
	a, err := h.ask(ctx, FarmCall{Do: "attach", Call: farmMachine(c), Spec: s})
	return a.Machine, err
}

func (h farmhand) Status(ctx context.Context, c drivers.Call) (drivers.Machine, error) {
	a, err := h.ask(ctx, FarmCall{Do: "status", Call: farmMachine(c)})
	return a.Machine, err
}

func (h farmhand) Destroy(ctx context.Context, c drivers.Call) error {
	_, err := h.ask(ctx, FarmCall{Do: "destroy", Call: farmMachine(c)})
	return err
}

func (h farmhand) Power(ctx context.Context, c drivers.Call, action drivers.Action) error {
	_, err := h.ask(ctx, FarmCall{Do: "power", Call: farmMachine(c), Action: action})
	return err
}

func (h farmhand) Console(ctx context.Context, c drivers.Call) (drivers.Console, error) {
	a, err := h.ask(ctx, FarmCall{Do: "console", Call: farmMachine(c)})
	return a.Console, err
}

func (h farmhand) Images(ctx context.Context, c drivers.Call) ([]model.Image, error) {
	a, err := h.ask(ctx, FarmCall{Do: "images", Call: farmMachine(c)})
	return a.Images, err
}

func (h farmhand) ImageParameters() []model.Parameter {
	a, _ := h.ask(context.Background(), FarmCall{Do: "parameters"})
	return a.Parameters
}

func (h farmhand) CreateImage(ctx context.Context, c drivers.Call, image model.Image) error {
	_, err := h.ask(ctx, FarmCall{Do: "image", Call: farmMachine(c), Image: image})
	return err
}

// farmNodes starts three nodes in their own processes, with machines simulated in this one.
func farmNodes(t *testing.T, machines string, more ...string) []*process {
	t.Helper()
	ports := testPorts(t, 12)
	var urls []string
	for i := range 3 {
		urls = append(urls, "amqps://"+ports[4*i+3])
	}

	t.Setenv(farmVariable, newFarm(t, machines, urls))
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	return startProcesses(t, self, ports, more...)
}

// Every command of the published client runs through HAProxy while three nodes are restarted in turn. The client sends
// each request once, and none may fail. When the nodes are killed instead, HAProxy repeats requests with idempotency
// keys; commands with an effect outside of the cluster have no keys and are left out.
func TestPublishedClientBehindHAProxy(t *testing.T) {
	dir := testenv.PublishedClient(t)
	for _, how := range []struct {
		name    string
		signal  syscall.Signal
		repeats bool
	}{
		{"stopped", syscall.SIGTERM, false}, {"killed", syscall.SIGKILL, true},
	} {
		t.Run(how.name, func(t *testing.T) {
			machines := filepath.Join(t.TempDir(), "machines")
			all := farmNodes(t, machines, "--drain", "3s")
			c := newComodit(t, dir, "http://"+haproxy(t, how.repeats, all[0].http, all[1].http, all[2].http)+"/api",
				all[0].passwordFile())
			c.machines = machines
			done := make(chan struct{})
			go func() {
				defer close(done)
				for _, s := range goldenSections() {
					at := time.Now()
					if how.repeats {
						s.commands = slices.DeleteFunc(s.commands, func(g golden) bool { return g.outside })
					}

					c.play(s.commands)
					t.Logf("%-14s %3d commands, %5.1f s", s.name, len(s.commands), time.Since(at).Seconds())
				}
			}()

			restarts, led := restartInTurn(t, all, how.signal, c, done)
			if restarts < 3 || led == 0 {
				t.Errorf("only %d restarts, %d of them of the leader", restarts, led)
			}

			t.Logf("%d commands through %d restarts, %d of them of the leader", c.played, restarts, led)
		})
	}
}

// restartInTurn restarts one node after the other until done is closed. It returns the number of restarts, and how many
// of them were of the leader. It pauses while a command waits for long, since the loss of an agent's disconnect message
// is only corrected under a stable leader.
func restartInTurn(
	t *testing.T, all []*process, sig syscall.Signal, c *comodit, done chan struct{},
) (restarts, led int) {
	t.Helper()
	pause := time.NewTicker(time.Second)
	defer pause.Stop()
	for {
		select {
		case <-done:
			return restarts, led
		case <-pause.C:
		}

		if c.calm.Load() {
			continue
		}

		p := all[restarts%len(all)]
		if p.probe("/leaderz") == 200 {
			led++
		}

		if err := p.end(sig); err != nil && sig == syscall.SIGTERM {
			t.Errorf("%s ended with %v", p.name, err)
		}

		p.run()
		poll.Until(t, "all to be healthy again", func() bool {
			_, _, code := clusterHealth(t, all)
			return code == exitDone && p.probe("/readyz") == 200
		})

		restarts++
	}
}
