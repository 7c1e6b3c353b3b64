package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/site"
)

const (
	app      = "motd"
	motdPath = "/etc/motd"
	notePath = "/var/log/handler.log"
)

// siteFile is the muster.yaml of the demonstration, with the names of organization and environment.
const siteFile = `site: demo
organization: %s
environments: {%s: {}}
roles:
  web: {hosts: "label.role:web", applications: [motd]}
`

// applicationFile has a file from a template, and a script that a handler runs when a setting changes.
const applicationFile = `parameters:
  - {key: greeting, value: Have a good day.}
  - {key: admins, value: [alice, bob]}
directories: [{name: log, path: /var/log}]
files:
  - name: motd
    path: /etc/motd
    content: |
      Welcome to ${_host.name}.
      ${greeting}
      <#list admins as name>
      - ${name}
      </#list>
  - name: note
    path: /usr/local/bin/note
    mode: "755"
    content: |
      #!/bin/sh
      echo "greeting is now: ${greeting}" >> var/log/handler.log
handlers: [{"on": [greeting], do: [{action: execute, resource: "file://note"}]}]
`

func (d *demo) steps() []step {
	return []step{
		{"three nodes, as three processes", d.startNodes},
		{"a site in YAML: an application, and a role that assigns it", d.applySite},
		{"two agents enroll, each on a scratch root", d.startAgents},
		{"a label puts both hosts into the role, so they get the application", d.install},
		{"a managed file is changed by hand: Muster reports the drift", d.drift},
		{"one command restores the file", d.repair},
		{"a setting is changed: its handler runs", d.handler},
		{"the leader is killed: the next change still arrives", d.killLeader},
	}
}

func (d *demo) startNodes(ctx context.Context) (string, error) {
	s, err := site.Start(ctx, site.Config{Bin: d.bin, Dir: d.dir, Nodes: 3, Detach: true})
	if err != nil {
		return "", err
	}

	d.site = s
	st, err := s.Status(ctx)
	if err != nil {
		return "", err
	}

	return fmt.Sprintf("three voters, %s leads in term %d; the cluster survives the loss of any one",
		st.Leader, st.Term), nil
}

// client returns a client of the node with the index i modulo the number of nodes.
func (d *demo) client(i int) (*client.Client, error) { return d.site.Client(i % len(d.site.Nodes)) }

func (d *demo) call(ctx context.Context, node int, op client.Op, out any) error {
	c, err := d.client(node)
	if err != nil {
		return err
	}

	return c.Call(ctx, op, out)
}

// applySite writes a site directory with one application and one role, and applies it through the first node. To show
// that the result is replicated, it reads the template back from the third node. Like every step, it returns the text
// to print.
func (d *demo) applySite(ctx context.Context) (string, error) {
	shown := "written through one node, and read back on another\n"
	for _, f := range [][2]string{
		{"site/muster.yaml", fmt.Sprintf(siteFile, d.site.Org, d.site.Env)},
		{"site/applications/motd.yaml", applicationFile},
	} {
		file := filepath.Join(d.dir, f[0])
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(f[1]), 0o600)); err != nil {
			return "", err
		}

		shown += "\n$ cat " + f[0] + "\n" + f[1]
	}

	applied, err := d.muster(ctx, "apply site --yes --detach", "role web created")
	if err != nil {
		return "", err
	}

	var got []byte
	op := client.Op{Name: "files.content.show", Level: "application", Params: d.site.Params("app", app, "file", "motd")}
	if err := d.call(ctx, 2, op, &got); err != nil {
		return "", err
	}

	if !strings.HasPrefix(string(got), "Welcome to ${_host.name}.") {
		return "", fmt.Errorf("node 3 has %q as the template", got)
	}

	return shown + applied, nil
}

func (d *demo) startAgents(ctx context.Context) (string, error) {
	token, err := d.site.EnrollToken(ctx, 2)
	if err != nil {
		return "", err
	}

	for _, name := range []string{"web1", "web2"} {
		a, err := d.site.StartAgent(site.AgentConfig{Host: name, TokenFile: token, Root: filepath.Join(d.dir, name, "root")})
		if err != nil {
			return "", err
		}

		d.agents = append(d.agents, a)
	}

	for _, a := range d.agents {
		if err := d.waitState(ctx, a, model.HostReady); err != nil {
			return "", err
		}
	}

	return "web1 and web2 are connected; the token pinned the cluster's CA and the organization's key", nil
}

// waitState waits until a host has a state. It fails at once if the agent has exited.
func (d *demo) waitState(ctx context.Context, a *site.Agent, want model.HostState) error {
	return poll.Wait(ctx, a.Host+" to be "+string(want), d.waitTimeout, func(ctx context.Context) (bool, error) {
		select {
		case <-a.Done():
			return false, poll.Permanent(fmt.Errorf("the agent of %s exited:\n%s", a.Host, a.Tail()))
		default:
		}

		var h model.Host
		err := d.call(ctx, 0, client.Op{Name: "hosts.show", Params: d.site.Params("host", a.Host)}, &h)
		return h.State == want, err
	})
}

// waitForChanges asks the given node until all changes of the agent's host with a number above after are done. It fails
// if there is no such change, if a task failed, or as soon as the agent exits.
func (d *demo) waitForChanges(ctx context.Context, node int, a *site.Agent, after int) error {
	c, err := d.client(node)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, d.waitTimeout)
	defer cancel()

	ctx, ended := context.WithCancelCause(ctx)
	defer ended(nil)

	go func() {
		select {
		case <-a.Done():
			ended(fmt.Errorf("the agent of %s exited", a.Host))
		case <-ctx.Done():
		}
	}()

	changes, err := d.site.WaitChanges(ctx, c, a.Host, after, d.waitTimeout)
	if err != nil {
		if cause := context.Cause(ctx); cause != nil && !errors.Is(err, cause) {
			err = fmt.Errorf("%w: %w", cause, err)
		}

		return fmt.Errorf("waiting for the change of %s: %w\n%s", a.Host, err, a.Tail())
	}

	if len(changes) == 0 {
		return fmt.Errorf("no change was queued for %s", a.Host)
	}

	for _, ch := range changes {
		for _, t := range ch.Tasks {
			if t.Status != model.TaskOK {
				return fmt.Errorf("change %d of %s: %s: %s %s", ch.OrderNum, a.Host, t.Description, t.Status, t.Error)
			}
		}
	}

	return nil
}

// lastChanges returns the number of the latest change of each host.
func (d *demo) lastChanges(ctx context.Context, node int) ([]int, error) {
	c, err := d.client(node)
	if err != nil {
		return nil, err
	}

	var nums []int
	for _, a := range d.agents {
		n, err := d.site.LastChange(ctx, c, a.Host)
		if err != nil {
			return nil, err
		}

		nums = append(nums, n)
	}

	return nums, nil
}

// onDisk checks the content of a file below an agent's root.
func onDisk(a *site.Agent, path, want string) error {
	got, err := os.ReadFile(filepath.Join(a.Root, path))
	if err != nil {
		return err
	}

	if string(got) != want {
		return fmt.Errorf("%s on %s is %q, expected %q", path, a.Host, got, want)
	}

	return nil
}

func wantMotd(a *site.Agent, greeting string) string {
	return "Welcome to " + a.Host + ".\n" + greeting + "\n- alice\n- bob\n"
}

// install labels both hosts so that the role matches them, waits for the resulting changes, and checks the rendered
// file on disk.
func (d *demo) install(ctx context.Context) (string, error) {
	before, err := d.lastChanges(ctx, 0)
	if err != nil {
		return "", err
	}

	shown := "both changes ended OK, both files on disk are the rendered template\n"
	for _, a := range d.agents {
		labeled, err := d.muster(ctx, "host label "+a.Host+" role=web --detach", "")
		if err != nil {
			return "", err
		}

		shown += labeled
	}

	for i, a := range d.agents {
		if err := errors.Join(d.waitForChanges(ctx, 2, a, before[i]), d.waitState(ctx, a, model.HostReady)); err != nil {
			return "", err
		}

		if err := onDisk(a, motdPath, wantMotd(a, "Have a good day.")); err != nil {
			return "", err
		}
	}

	return shown, nil
}

// errorsOf lists a host's drifted resources.
func (d *demo) errorsOf(ctx context.Context, node int, a *site.Agent) ([]model.Drift, error) {
	c, err := d.client(node)
	if err != nil {
		return nil, err
	}

	return client.List[model.Drift](ctx, c, client.Op{
		Name:   "host.compliance.list",
		Params: d.site.Params("host", a.Host),
	})
}

// drift edits the managed file on the first host, and waits until Muster reports the drift. It returns the output of
// the commands that show it.
func (d *demo) drift(ctx context.Context) (string, error) {
	a := d.agents[0]
	if err := os.WriteFile(filepath.Join(a.Root, motdPath),
		[]byte(strings.Replace(wantMotd(a, "Have a good day."), "bob", "eve", 1)), 0o600); err != nil {
		return "", err
	}

	at := time.Now()
	var found model.Drift
	err := poll.Wait(ctx, "the drift", d.waitTimeout, func(ctx context.Context) (bool, error) {
		es, err := d.errorsOf(ctx, 1, a)
		if err != nil || len(es) == 0 {
			return false, err
		}

		found = es[0]
		return true, nil
	})
	if err != nil {
		return "", err
	}

	elapsed := time.Since(at)
	if found.Application != app || found.Name != "motd" {
		return "", fmt.Errorf("drift was reported for the wrong resource, %s/%s", found.Application, found.Name)
	}

	if err := d.waitState(ctx, a, model.HostError); err != nil {
		return "", err
	}

	hosts, err := d.muster(ctx, "host list", "drifted")
	if err != nil {
		return "", err
	}

	diff, err := d.muster(ctx, "drift list "+a.Host+" --diff", "+- eve")
	return fmt.Sprintf("reported after %.2f s, without a scan\n%s%s", elapsed.Seconds(), hosts, diff), err
}

// muster runs a command of the command line, and returns it with its output, which must contain want.
func (d *demo) muster(ctx context.Context, arguments, want string) (string, error) {
	cmd := exec.CommandContext(ctx, filepath.Join(d.bin, "muster"), strings.Fields(arguments)...)
	cmd.Dir = d.dir
	cmd.Env = append(d.login(), "HOME="+d.dir) // the user's own contexts have no effect
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("muster %s: %w\n%s", arguments, err, out)
	}

	if !strings.Contains(string(out), want) {
		return "", fmt.Errorf("muster %s: expected %q in its output\n%s", arguments, want, out)
	}

	return "\n$ muster " + arguments + "\n" + string(out), nil
}

func (d *demo) repair(ctx context.Context) (string, error) {
	a := d.agents[0]
	shown, err := d.muster(ctx, "drift reapply "+a.Host+" "+motdPath, "")
	if err != nil {
		return "", err
	}

	err = poll.Wait(ctx, "the drift to disappear", d.waitTimeout, func(ctx context.Context) (bool, error) {
		es, err := d.errorsOf(ctx, 1, a)
		return err == nil && len(es) == 0, err
	})
	if err != nil {
		return "", err
	}

	if err := errors.Join(onDisk(a, motdPath, wantMotd(a, "Have a good day.")),
		d.waitState(ctx, a, model.HostReady)); err != nil {
		return "", err
	}

	return "the file is in its desired state again, and the drift is gone\n" + shown, nil
}

func (d *demo) handler(ctx context.Context) (string, error) {
	const greeting = "Mind the gap."
	if err := d.setGreeting(ctx, 0, "settings.create", greeting); err != nil {
		return "", err
	}

	for _, a := range d.agents {
		if err := errors.Join(onDisk(a, motdPath, wantMotd(a, greeting)),
			onDisk(a, notePath, "greeting is now: "+greeting+"\n")); err != nil {
			return "", err
		}
	}

	return "a setting of the environment reached both hosts: file written, script run once on each", nil
}

// setGreeting sets the environment's greeting with the API operation op on the given node, and waits until both hosts
// have applied it. It retries the request, because the cluster may be electing a leader.
func (d *demo) setGreeting(ctx context.Context, node int, op, greeting string) error {
	before, err := d.lastChanges(ctx, node)
	if err != nil {
		return err
	}

	set := client.Op{
		Name:   op,
		Level:  "environment",
		Params: d.site.Params("key", "greeting"),
		Body:   map[string]string{"key": "greeting", "value": greeting},
	}

	err = poll.Wait(ctx, "the setting to be accepted", d.waitTimeout, func(ctx context.Context) (bool, error) {
		err := d.call(ctx, node, set, nil)
		return err == nil, err
	})
	if err != nil {
		return err
	}

	for i, a := range d.agents {
		if err := d.waitForChanges(ctx, node, a, before[i]); err != nil {
			return err
		}
	}

	return nil
}

// killLeader kills the leader and changes the greeting through another node. It checks that both hosts receive the
// change, and that the handler's script runs exactly once more on each.
func (d *demo) killLeader(ctx context.Context) (string, error) {
	leader, err := d.site.Leader(ctx)
	if err != nil {
		return "", err
	}

	const greeting = "Still here."
	other := (leader + 1) % len(d.site.Nodes)
	d.site.Nodes[leader].Kill()
	at := time.Now()
	if err := d.setGreeting(ctx, other, "settings.update", greeting); err != nil {
		return "", err
	}

	elapsed := time.Since(at)
	for _, a := range d.agents {
		if err := onDisk(a, motdPath, wantMotd(a, greeting)); err != nil {
			return "", err
		}

		if err := onDisk(a, notePath, "greeting is now: Mind the gap.\ngreeting is now: "+greeting+"\n"); err != nil {
			return "", err
		}
	}

	now, err := d.site.Leader(ctx)
	if err != nil {
		return "", err
	}

	return fmt.Sprintf("%s was killed, %s leads; the change was on both machines %.1f s later, each script ran once more",
		d.site.Nodes[leader].Name, d.site.Nodes[now].Name, elapsed.Seconds()), nil
}
