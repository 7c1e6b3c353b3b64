package serve

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/account"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/freeport"
)

// devInfo is what `muster dev` prints, and writes to DIR/dev.json.
type devInfo struct {
	API          string    `json:"api"`
	Web          string    `json:"web"` // opens the web interface signed in, once
	Nodes        []devNode `json:"nodes"`
	Bus          string    `json:"bus"`
	Organization string    `json:"organization"`
	Environment  string    `json:"environment"`
	Admin        devAdmin  `json:"admin"`
	EnrollToken  string    `json:"enroll_token_file"`
}

type devNode struct {
	Name string `json:"name"`
	API  string `json:"api"`
}

type devAdmin struct {
	Username     string `json:"username"`
	PasswordFile string `json:"password_file"`
}

// DevCommand returns `muster dev`.
func DevCommand(version string) *cobra.Command {
	var nodes int
	var data, httpAddr, level, packages, uiDir string
	var simulate bool
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a whole installation in this process, to try things out",
		Long: `Run one node, or three, in this process, with embedded hubs, an organization "Dev" with an environment
"Default", and a token with which any number of agents may enroll. It prints how to use it from another
terminal, and writes the same to DIR/dev.json once it is ready. State survives a restart with the same --data;
Ctrl-C stops it.

Platforms may use this machine's libvirt. With --simulate, platforms of any class are simulated unless they have
a setting that says where they are, like libvirt.connectUrl. Their machines are agents in this
process with the real protocol, each on a directory below DIR/machines. Files are written there; packages, their
repositories, services, users and groups are only written down, and no program is run. Packages whose name begins with
no-such- fail.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if nodes != 1 && nodes != 3 {
				return usagef("--nodes %d: give 1 or 3", nodes)
			}

			logs, err := newNodeLog(cmd.ErrOrStderr(), level)
			if err != nil {
				return &usageError{err}
			}
			defer logs.close()

			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGHUP) // its terminal was closed
			defer stop()

			dir, err := filepath.Abs(data)
			if err != nil {
				return err
			}

			d := &dev{
				version:  version,
				dir:      dir,
				log:      logs.log,
				logs:     logs,
				out:      cmd.OutOrStdout(),
				simulate: simulate,
				packages: packages,
				uiDir:    uiDir,
			}

			return d.run(ctx, nodes, httpAddr)
		},
	}

	cmd.Flags().BoolVar(&simulate, "simulate", false, "simulate platforms that have no connection setting: "+
		"agents in this process, each on a scratch directory below --data")
	cmd.Flags().StringVar(&packages, "agent-packages", agentPackagesDir, agentPackagesHelp)
	cmd.Flags().StringVar(&uiDir, "ui-dir", os.Getenv("MUSTER_UI_DIR"), uiDirHelp)
	cmd.Flags().IntVar(&nodes, "nodes", 1, "1 or 3")
	cmd.Flags().StringVar(&data, "data", "muster-dev", "directory of its state")
	cmd.Flags().StringVar(&httpAddr, "http", "127.0.0.1:8000", "address of the first node's REST API")
	cmd.Flags().StringVar(&level, "log-level", "warn", "debug, info, warn or error")
	return cmd
}

// dev is one run of `muster dev`.
type dev struct {
	version string
	dir     string
	log     *slog.Logger
	logs    *nodeLog
	out     io.Writer
	members []*server

	packages string // directory of the agent's packages
	uiDir    string
	simulate bool
	machines machineDriver // of simulated machines; nil without --simulate
}

// machineDriver is a driver whose machines end with the process.
type machineDriver interface {
	drivers.Driver
	Close()
}

func (d *dev) run(ctx context.Context, nodes int, httpAddr string) (err error) {
	lock, err := storage.Lock(d.dir)
	if err != nil {
		return fmt.Errorf("--data: %w", err)
	}
	defer lock.Close()

	infoFile := filepath.Join(d.dir, "dev.json")
	if err := os.Remove(infoFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	defer func() {
		os.Remove(infoFile)
		if ctx.Err() != nil {
			err = nil // stopped by the user, possibly before all nodes were ready
		}

		d.logs.level.Set(max(d.logs.level.Level(), slog.LevelError)) // members that leave are expected now
		if d.machines != nil {
			d.machines.Close()
		}

		for _, m := range d.members {
			err = errors.Join(err, m.shutdown())
		}
	}()

	cfgs, err := d.configs(nodes, httpAddr)
	if err != nil {
		return err
	}

	if err := d.openMachines(cfgs); err != nil {
		return err
	}

	if err := d.open(ctx, cfgs); err != nil {
		return err
	}

	info, err := d.createContent(ctx)
	if err != nil {
		return err
	}

	text, err := json.MarshalIndent(info, "", "  ")
	if err != nil {
		return err
	}

	if err := atomicfile.Write(infoFile, append(text, '\n')); err != nil {
		return err
	}

	d.printInstructions(info)
	ended := make(chan error, 1)
	for _, m := range d.members {
		go func() {
			select {
			case err := <-m.done:
				ended <- fmt.Errorf("%s: %w", m.cfg.Name, err)
			case <-ctx.Done():
			}
		}()
	}

	select {
	case <-ctx.Done():
		return nil
	case err := <-ended:
		return err
	}
}

// openMachines creates the driver of simulated machines for all nodes.
func (d *dev) openMachines(cfgs []config) error {
	if !d.simulate {
		return nil
	}

	var urls []string
	for _, c := range cfgs {
		urls = append(urls, "amqps://"+c.BusListen)
	}

	machines, err := newMachines(d.version, filepath.Join(d.dir, "machines"), urls, d.log.With("part", "simulation"))
	if err != nil {
		return err
	}

	d.machines = machines
	for i := range cfgs {
		cfgs[i].drivers = &drivers.Set{ByClass: realDrivers(), Any: d.machines}
	}

	return nil
}

// configs returns the configuration of each node. Ports are chosen once and stored, so they stay the same.
func (d *dev) configs(nodes int, httpAddr string) ([]config, error) {
	if !isAddress(httpAddr) {
		return nil, usagef("--http %q is not an address like 127.0.0.1:8000", httpAddr)
	}

	host, _, err := net.SplitHostPort(httpAddr)
	if err != nil {
		return nil, err
	}

	if ip := net.ParseIP(host); host == "" || (ip != nil && ip.IsUnspecified()) {
		host = loopback
	}

	file := filepath.Join(d.dir, "ports.json")
	var ports []int
	if b, err := os.ReadFile(file); err == nil {
		if err := json.Unmarshal(b, &ports); err != nil {
			return nil, fmt.Errorf("%s is damaged; remove the directory to start from scratch: %w", file, err)
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	if len(ports) > 0 && len(ports) != 4*nodes {
		return nil, fmt.Errorf("%s was made with --nodes %d: give the same again, or another --data", d.dir, len(ports)/4)
	}

	if len(ports) == 0 {
		if ports, err = freeport.Take(host, 4*nodes); err != nil {
			return nil, err
		}

		b, err := json.Marshal(ports)
		if err != nil {
			return nil, err
		}

		if err := atomicfile.Write(file, b); err != nil {
			return nil, err
		}
	}

	var cfgs []config
	at := func(p int) string { return net.JoinHostPort(host, strconv.Itoa(p)) }
	for i := range nodes {
		p := ports[4*i : 4*i+4]
		name := "n" + strconv.Itoa(i+1)
		c := defaultConfig(d.version)
		c.Name = name
		c.Data = filepath.Join(d.dir, name)
		c.Advertise = host
		c.HTTP, c.Cluster, c.Gossip, c.BusListen = at(p[0]), at(p[1]), at(p[2]), at(p[3])
		c.SnapshotEvery = 0
		c.Drain = 0
		c.AgentPackages = d.packages
		c.UIDir = d.uiDir
		c.scratch = d.dir
		c.PlatformAllow = "local"
		if i == 0 {
			c.HTTP = httpAddr
		}

		cfgs = append(cfgs, c)
	}

	return cfgs, nil
}

// devStart bounds how long the nodes may take to become ready.
const devStart = 60 * time.Second

// open opens the nodes: first the existing members together, or n1 alone, then those that have to join.
func (d *dev) open(ctx context.Context, cfgs []config) error {
	ready, cancel := context.WithTimeoutCause(ctx, devStart,
		fmt.Errorf("the nodes did not become ready within %s", devStart))
	defer cancel()

	var joining []config
	for i, cfg := range cfgs {
		if i > 0 && !cfg.isMember() {
			joining = append(joining, cfg)
		} else if err := d.openOne(ctx, cfg); err != nil {
			return err
		}
	}

	if err := d.waitReady(ready); err != nil {
		return err
	}

	for _, cfg := range joining {
		token, err := d.members[0].core.cluster.CreateJoinToken(ready, time.Hour)
		if err != nil {
			return err
		}

		cfg.Join = cfgs[0].Cluster
		cfg.TokenFile = filepath.Join(d.dir, "join-token")
		if err := atomicfile.Write(cfg.TokenFile, []byte(token+"\n")); err != nil {
			return err
		}

		if err := errors.Join(d.openOne(ctx, cfg), os.Remove(cfg.TokenFile)); err != nil {
			return err
		}

		if err := d.waitReady(ready); err != nil {
			return err
		}
	}

	slices.SortFunc(d.members, func(a, b *server) int { return strings.Compare(a.cfg.Name, b.cfg.Name) })
	return nil
}

func (d *dev) openOne(ctx context.Context, cfg config) error {
	cfg.logs = d.logs
	m, err := openServer(ctx, cfg, d.log.With("node", cfg.Name))
	if err != nil {
		return fmt.Errorf("%s: %w", cfg.Name, err)
	}

	d.members = append(d.members, m)
	return nil
}

// waitReady waits until all open nodes are ready.
func (d *dev) waitReady(ctx context.Context) error {
	for _, m := range d.members {
		if err := m.core.cluster.WaitReady(ctx); err != nil {
			return errors.Join(context.Cause(ctx), err)
		}
	}

	return nil
}

// createContent creates the organization, the environment and the enrollment token on the first start.
func (d *dev) createContent(ctx context.Context) (devInfo, error) {
	n := d.members[0].core.cluster
	info := devInfo{
		API:          apiURL(d.members[0]),
		Bus:          "amqps://" + local(d.members[0].busLn.Addr()),
		Organization: "Dev",
		Environment:  "Default",
		EnrollToken:  filepath.Join(d.dir, "enroll-token"),
	}

	for _, m := range d.members {
		info.Nodes = append(info.Nodes, devNode{Name: m.cfg.Name, API: apiURL(m)})
	}

	admin, file, err := d.administrator(ctx)
	if err != nil {
		return info, err
	}

	info.Admin = devAdmin{Username: adminName, PasswordFile: file}
	err = n.Update(ctx, func(tx *state.Tx) error {
		code, err := account.CreateSignInCode(tx, admin, tx.Now().Add(12*time.Hour))
		info.Web = strings.TrimSuffix(info.API, "api") + "#code=" + code
		return err
	})
	if err != nil {
		return info, fmt.Errorf("create a sign-in code: %w", err)
	}

	if _, err := os.Stat(info.EnrollToken); err == nil {
		return info, nil
	}

	var text string
	err = n.Update(ctx, func(tx *state.Tx) error {
		tx.SetActor(adminName)
		org, err := lookup.OrganizationByName(tx, info.Organization)
		if model.CodeOf(err) == model.NotFound {
			org, err = orchestrate.CreateOrganization(tx, model.Organization{Name: info.Organization}, admin, false)
		}

		if err != nil {
			return err
		}

		env, err := lookup.ByName[model.EnvironmentRow](tx, org.ID, info.Environment)
		if model.CodeOf(err) == model.NotFound {
			env, err = orchestrate.CreateEnvironment(tx, org.ID, model.Environment{Name: info.Environment})
		}

		if err != nil {
			return err
		}

		_, text, err = enrollTokens{hubs: true}.CreateEnrollToken(tx, org.ID, env.ID, 0, time.Time{})
		return err
	})
	if err != nil {
		return info, fmt.Errorf("create the organization and its token: %w", err)
	}

	return info, atomicfile.Write(info.EnrollToken, []byte(text+"\n"))
}

// administrator waits for the first administrator. It returns the user's id and the file with the password.
func (d *dev) administrator(ctx context.Context) (id, file string, err error) {
	ctx, cancel := context.WithTimeout(ctx, devStart)
	defer cancel()
	n := d.members[0].core.cluster
	for {
		ws := state.NewWatchSet()
		u, err := account.UserByName(n.Local().Watched(ws), adminName)
		if err == nil {
			for _, m := range d.members {
				if _, err := os.Stat(m.cfg.passwordFile()); err == nil {
					return u.ID, m.cfg.passwordFile(), nil
				}
			}

			return u.ID, d.members[0].cfg.passwordFile(), nil
		}

		if err := ws.Wait(ctx); err != nil {
			return "", "", fmt.Errorf("wait for the first administrator: %w", err)
		}
	}
}

// loopback replaces an unspecified address in URLs for this machine.
const loopback = "127.0.0.1"

func apiURL(m *server) string { return "http://" + local(m.httpLn.Addr()) + "/api" }

// local returns the address at which this machine reaches a listener.
func local(a net.Addr) string {
	if t, ok := a.(*net.TCPAddr); ok && t.IP.IsUnspecified() {
		return net.JoinHostPort(loopback, strconv.Itoa(t.Port))
	}

	return a.String()
}

// printInstructions prints how to use the nodes from another terminal.
func (d *dev) printInstructions(i devInfo) {
	fmt.Fprintf(d.out, "Muster is ready. API: %s\n", i.API)
	for _, n := range i.Nodes[1:] {
		fmt.Fprintf(d.out, "  also on %s: %s\n", n.Name, n.API)
	}

	fmt.Fprintf(d.out, "Log in as %s; the password is in %s\n", i.Admin.Username, i.Admin.PasswordFile)
	fmt.Fprintf(d.out, "\nOpen the web interface signed in (once, within 60 seconds; later use muster web):\n  %s\n",
		i.Web)
	fmt.Fprintf(d.out, "\nIn another terminal:\n  export MUSTER_API=%s MUSTER_USER=%s MUSTER_PASSWORD_FILE=%s "+
		"MUSTER_ORGANIZATION=%s MUSTER_ENVIRONMENT=%s\n",
		i.API, i.Admin.Username, quoted(i.Admin.PasswordFile), i.Organization, i.Environment)
	fmt.Fprintf(d.out,
		"\nStart an agent (it writes only below ./agent-root; leave out --root and --simulate to manage this machine):\n"+
			"  %s run --bus %s --token-file %s --state ./agent-state --root ./agent-root --simulate --name web1 &\n",
		quoted(agentProgram()), i.Bus, quoted(i.EnrollToken))
	fmt.Fprint(d.out, "\nGive it an application of the library, or describe a whole site:\n"+
		"  muster host install web1 nginx --wait\n  muster init site\n\nCtrl-C stops it.\n")
}

// agentProgram returns the agent's name if it is in PATH, else its path beside this program.
func agentProgram() string {
	const name = "muster-agent"
	if _, err := exec.LookPath(name); err == nil {
		return name
	}

	if self, err := os.Executable(); err == nil {
		beside := filepath.Join(filepath.Dir(self), name)
		if _, err := os.Stat(beside); err == nil {
			return beside
		}
	}

	return name
}

// quoted returns s quoted for a POSIX shell, if necessary.
func quoted(s string) string {
	if !strings.ContainsFunc(s, func(r rune) bool {
		return !strings.ContainsRune("/._-+:@%,=", r) &&
			(r > unicode.MaxASCII || (!unicode.IsLetter(r) && !unicode.IsDigit(r)))
	}) {
		return s
	}

	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
