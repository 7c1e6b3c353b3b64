package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing/fstest"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/muster-hq/muster/agent/resource/executables"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/dispatch/hub"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/test/report"
)

const (
	rowCommand        = "An inventory command on 1,000 agents, ms"
	rowCommandChanged = "The same if every result has changed, ms"
	rowRun            = "`muster run true` on 1,000 agents, ms"
	rowRunAlone       = "The same if the agents start no process, ms"

	// The targets are multiples of a bare fan-out and reply. muster run needs twice as many messages as an inventory
	// command.
	commandTarget = 6
	runTarget     = 10
)

// benchMachine answers inventory commands without starting a program, so that only Muster's work is measured.
type benchMachine struct {
	name       string
	executions atomic.Int64
}

func (m *benchMachine) Facts() map[string]any {
	return map[string]any{"hostname": m.name, "os": "debian", "cpus": 2}
}

func (*benchMachine) Packages(context.Context) (map[string]string, error) {
	return map[string]string{"openssl": "3.0.15-1"}, nil
}

func (*benchMachine) Sources(context.Context) (patch.Sources, error) {
	return patch.Sources{Packages: []patch.Package{{Name: "openssl", Version: "3.0.15-1"}}}, nil
}

func (*benchMachine) PackagesStamp() string { return "" }

func (*benchMachine) Plugins() fs.FS {
	const text = "[DEFAULT]\nresult_format = string\ncommand = %(name)s\n" +
		"[same]\nname = same\n[changing]\nname = changing\n"
	return fstest.MapFS{"bench.cfg": {Data: []byte(text)}}
}

func (m *benchMachine) Execute(_ context.Context, argv []string) (sys.Result, error) {
	if argv[0] == "same" {
		return sys.Result{Stdout: m.name}, nil
	}

	return sys.Result{Stdout: fmt.Sprint(m.name, " ", m.executions.Add(1))}, nil
}

// measureCommand measures how long it takes to run something on all connected agents and record the results: an
// inventory command with an unchanged and with a changing output, and a program with and without starting a process.
// The baseline is a broker that only sends a message to as many clients and collects their replies. The five variants
// take turns.
func measureCommand(ctx context.Context, r *run, admin *client.Client, agents int) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()

	fanOut, err := startFanOut(ctx, agents)
	if err != nil {
		return fmt.Errorf("start the bare fan-out: %w", err)
	}

	var bare, same, changing, process, alone []float64
	for range pick(r, 9, 3) {
		for _, side := range []struct {
			samples *[]float64
			do      func() error
		}{
			{&bare, fanOut},
			{&same, func() error { return runOnAgents(ctx, admin, "same", agents) }},
			{&changing, func() error { return runOnAgents(ctx, admin, "changing", agents) }},
			{&process, func() error { return runProgram(ctx, admin, "true", agents) }},
			{&alone, func() error { return runProgram(ctx, admin, noProcess, agents) }},
		} {
			start := time.Now()
			if err := side.do(); err != nil {
				return err
			}

			*side.samples = append(*side.samples, time.Since(start).Seconds()*1000)
		}
	}

	r.add(report.Compare(rowCommand, same, bare, report.AtMost(commandTarget)))
	r.add(report.Compare(rowCommandChanged, changing, bare, report.NoTarget()))
	r.add(report.Compare(rowRun, process, bare, report.NoTarget()))
	r.add(report.Compare(rowRunAlone, alone, bare, report.AtMost(runTarget)))
	return nil
}

// runOnAgents starts a run through the API, and follows it to its end.
func runOnAgents(ctx context.Context, admin *client.Client, command string, agents int) error {
	var run spec.Run
	if err := admin.Call(ctx,
		client.Op{
			Name:   "inventory.runs.create",
			Params: in(),
			Body:   spec.RunRequest{Command: command, Q: "agent-*"},
		}, &run); err != nil {
		return err
	}

	return admin.FollowRun(ctx, fleetOrg, run.ID, false, func(p spec.RunProgress) (bool, error) {
		if p.Hosts != agents || p.Failed > 0 {
			return false, fmt.Errorf("the run has %d of %d hosts, and %d failed", p.Hosts, agents, p.Failed)
		}

		return p.State != model.RunDone, nil
	})
}

// noProcess is the name of a program that succeeds without being started.
const noProcess = "no-process"

// benchPrograms runs programs like any agent, except for noProcess. All agents share this machine, so their processes
// add up.
type benchPrograms struct{ *executables.Type }

// Stream implements once.Programs.
func (p benchPrograms) Stream(
	ctx context.Context, argv []string, account, script string, live io.Writer,
) (sys.Result, error) {
	if argv[0] == noProcess {
		return sys.Result{}, nil
	}

	return p.Type.Stream(ctx, argv, account, script, live)
}

// runProgram runs a program on all agents through the API, and waits until all results are recorded.
func runProgram(ctx context.Context, admin *client.Client, program string, agents int) error {
	req := model.ActionRequest{
		HostAction: model.HostAction{Action: "command", HostCommand: model.HostCommand{Argv: []string{program}}},
		Q:          "agent-*",
	}

	var ro model.Rollout
	err := admin.Call(ctx, client.Op{Name: "rollouts.start", Params: in(), Body: req}, &ro)
	for err == nil && ro.State == model.RolloutRunning {
		time.Sleep(50 * time.Millisecond)
		err = admin.Call(ctx,
			client.Op{Name: "rollouts.show", Params: map[string]string{"org": fleetOrg, "rollout": ro.ID}}, &ro)
	}

	if err == nil && ro.Counts.Succeeded != agents {
		return fmt.Errorf("%s has not succeeded on all %d hosts: %+v", program, agents, ro.Counts)
	}

	return err
}

// startFanOut starts a message broker, and clients that echo each message until ctx ends. The returned function
// publishes one message to all clients and waits for their replies. Like agents, the clients use TLS, acknowledgements
// and publisher confirms.
func startFanOut(ctx context.Context, clients int) (round func() error, err error) {
	certified := httptest.NewTLSServer(nil) // only for its certificate
	certified.Close()
	trust := certified.Client().Transport.(*http.Transport).TLSClientConfig
	listener, err := tls.Listen("tcp", "127.0.0.1:0", certified.TLS)
	if err != nil {
		return nil, err
	}

	broker := hub.New(hub.Config{Log: slog.New(slog.DiscardHandler)})
	context.AfterFunc(ctx, func() { broker.Close() })
	go broker.ServeTrusted(ctx, listener)
	for i := range clients {
		ch, requests, err := consumeBare(listener.Addr(), trust, fmt.Sprint("client", i), "amq.fanout")
		if err != nil {
			return nil, err
		}

		go func() {
			for m := range requests { // after an error the round times out
				_ = m.Ack(false)
				_ = ch.PublishWithContext(ctx, "amq.direct", "replies", false, false, amqp.Publishing{Body: m.Body})
			}
		}()
	}

	ch, replies, err := consumeBare(listener.Addr(), trust, "replies", "amq.direct")
	return func() error {
		err := ch.PublishWithContext(ctx, "amq.fanout", "", false, false, amqp.Publishing{Body: make([]byte, 400)})
		for i := 0; i < clients && err == nil; i++ {
			err = (<-replies).Ack(false) // fails once the broker is closed
		}

		return err
	}, err
}

// consumeBare connects to the broker, declares a queue, binds it to the exchange under its own name, and starts
// consuming. Publisher confirms are enabled on the returned channel.
func consumeBare(
	broker net.Addr, trust *tls.Config, queue, exchange string,
) (*amqp.Channel, <-chan amqp.Delivery, error) {
	conn, err := amqp.DialTLS("amqps://orchestrator@"+broker.String(), trust)
	if err != nil {
		return nil, nil, err
	}

	ch, err := conn.Channel()
	if err != nil {
		return nil, nil, err
	}

	if err := ch.Confirm(false); err != nil {
		return nil, nil, err
	}

	if _, err := ch.QueueDeclare(queue, false, false, false, false, nil); err != nil {
		return nil, nil, err
	}

	if err := ch.QueueBind(queue, queue, exchange, false, nil); err != nil {
		return nil, nil, err
	}

	deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
	return ch, deliveries, err
}
