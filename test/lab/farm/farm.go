//go:build lab && linux

// Package farm runs simulated machines for nodes in other processes, so that the machines survive the loss of a node.
package farm

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/rpc"
	"path/filepath"
	"testing"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/simulate"
	"github.com/muster-hq/muster/fsm/model"
)

// Variable names the environment variable that tells cmd/muster/internal/farmserver the farm's address.
const Variable = "MUSTER_TEST_FARM"

// farm serves the simulating driver over RPC.
type farm struct{ d *simulate.Driver }

// Request is a request to the farm.
type Request struct {
	Do     string
	Call   Machine
	Spec   drivers.Spec
	Action drivers.Action
	Image  model.Image
	Found  drivers.Found
}

// Machine is the part of a drivers.Call that the farm needs. gob cannot encode the rest.
type Machine struct {
	Key, Handle string
	Epoch, Term uint64
	Settings    map[string]json.RawMessage
	Properties  map[string]string
	Owner       drivers.Owner
}

func farmMachine(c drivers.Call) Machine {
	return Machine{c.Key, c.Handle, c.Epoch, c.Term, c.Settings, c.Properties, c.Owner}
}

// Response is the response of the farm.
type Response struct {
	Machine    drivers.Machine
	Console    drivers.Console
	Images     []model.Image
	Parameters []model.Parameter
	About      drivers.Description
	Found      []drivers.Found
	Content    []byte // of the console or the screen
	Error      string
	Final      bool
}

// Ask calls a method of the driver.
func (f *farm) Ask(q Request, a *Response) error {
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
	case "output":
		a.Content, err = f.outputSoFar(ctx, call)
	case "screen":
		a.Content, err = f.d.Screen(ctx, call)
	case "discover":
		a.Found, err = f.d.Discover(ctx, call)
	case "delete":
		err = f.d.Delete(ctx, call, q.Found)
	default:
		return fmt.Errorf("the farm does not %s", q.Do)
	}

	if err != nil {
		a.Error = err.Error()
		a.Final = drivers.IsFinal(err)
	}

	return nil
}

// outputSoFar returns what a machine's console has printed, without waiting for more.
func (f *farm) outputSoFar(ctx context.Context, call drivers.Call) ([]byte, error) {
	ctx, cancel := context.WithCancel(ctx)
	cancel()

	var output bytes.Buffer
	err := f.d.Output(ctx, call, &output)
	return output.Bytes(), err
}

// start starts a farm whose agents connect to the hubs at urls. It returns the path of its socket, which nodes in
// other network namespaces can reach.
func start(t testing.TB, dir string, urls []string) string {
	t.Helper()
	d, err := simulate.New(simulate.Options{Dir: dir, URLs: urls, Log: slog.New(slog.DiscardHandler), Version: "dev"})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(d.Close)
	s := rpc.NewServer()
	if err := s.RegisterName("Farm", &farm{d}); err != nil {
		t.Fatal(err)
	}

	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "farm"))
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

// Driver returns a driver that calls the farm at an address.
func Driver(address string) drivers.Driver { return farmhand{address} }

// farmhand is a driver that calls the farm.
type farmhand struct{ at string }

func (h farmhand) ask(ctx context.Context, q Request) (a Response, err error) {
	q.Spec.Render = nil // the farm renders nothing
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", h.at)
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
	a, _ := h.ask(context.Background(), Request{Do: "describe"})
	return a.About
}

func (h farmhand) Create(ctx context.Context, c drivers.Call, s drivers.Spec) (drivers.Machine, error) {
	a, err := h.ask(ctx, Request{Do: "create", Call: farmMachine(c), Spec: s})
	return a.Machine, err
}

func (h farmhand) Attach(ctx context.Context, c drivers.Call, s drivers.Spec) (drivers.Machine, error) {
	a, err := h.ask(ctx, Request{Do: "attach", Call: farmMachine(c), Spec: s})
	return a.Machine, err
}

func (h farmhand) Status(ctx context.Context, c drivers.Call) (drivers.Machine, error) {
	a, err := h.ask(ctx, Request{Do: "status", Call: farmMachine(c)})
	return a.Machine, err
}

func (h farmhand) Destroy(ctx context.Context, c drivers.Call) error {
	_, err := h.ask(ctx, Request{Do: "destroy", Call: farmMachine(c)})
	return err
}

func (h farmhand) Power(ctx context.Context, c drivers.Call, action drivers.Action) error {
	_, err := h.ask(ctx, Request{Do: "power", Call: farmMachine(c), Action: action})
	return err
}

func (h farmhand) Console(ctx context.Context, c drivers.Call) (drivers.Console, error) {
	a, err := h.ask(ctx, Request{Do: "console", Call: farmMachine(c)})
	return a.Console, err
}

func (h farmhand) Images(ctx context.Context, c drivers.Call) ([]model.Image, error) {
	a, err := h.ask(ctx, Request{Do: "images", Call: farmMachine(c)})
	return a.Images, err
}

func (h farmhand) ImageParameters() []model.Parameter {
	a, _ := h.ask(context.Background(), Request{Do: "parameters"})
	return a.Parameters
}

func (h farmhand) CreateImage(ctx context.Context, c drivers.Call, image model.Image) error {
	_, err := h.ask(ctx, Request{Do: "image", Call: farmMachine(c), Image: image})
	return err
}

// Output writes only what the machine has printed so far, because a call of the farm has a single response.
func (h farmhand) Output(ctx context.Context, c drivers.Call, w io.Writer) error {
	a, err := h.ask(ctx, Request{Do: "output", Call: farmMachine(c)})
	if err != nil {
		return err
	}

	if _, err := w.Write(a.Content); err != nil {
		return err
	}

	<-ctx.Done()
	return nil
}

func (h farmhand) Screen(ctx context.Context, c drivers.Call) ([]byte, error) {
	a, err := h.ask(ctx, Request{Do: "screen", Call: farmMachine(c)})
	return a.Content, err
}

func (h farmhand) Discover(ctx context.Context, c drivers.Call) ([]drivers.Found, error) {
	a, err := h.ask(ctx, Request{Do: "discover", Call: farmMachine(c)})
	return a.Found, err
}

func (h farmhand) Delete(ctx context.Context, c drivers.Call, found drivers.Found) error {
	_, err := h.ask(ctx, Request{Do: "delete", Call: farmMachine(c), Found: found})
	return err
}
