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
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/slicesx"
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

// DevCommand returns the command `muster dev`, which runs a cluster with demo content in one process, for trying things
// out.
func DevCommand(version string) *cobra.Command {
	var nodes int
	var dataDir, httpAddr, logLevel, packages, uiDir string
	var simulate bool
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a local Muster server to try things out",
		Long: `Run a local Muster server to try things out. It creates the organization Dev, the environment
Default and an enrollment token. It then prints the commands that log you in and start an agent from
another terminal, and writes the same information to dev.json in the data directory.

Press Ctrl-C to stop it. Your data is still there when you start it again with the same --data. For
a tour of the main commands, run muster help getting-started.

Platforms can use this machine's libvirt. With --simulate, a platform is simulated unless it has a
connection setting, such as libvirt.connectUrl. Each simulated machine is an agent in this process,
with its own directory below machines in the data directory. It writes files there, but only records
packages, repositories, services, users and groups, and never runs programs. To simulate a failure,
install a package whose name starts with no-such-.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if nodes != 1 && nodes != 3 {
				return usagef("--nodes %d: specify 1 or 3", nodes)
			}

			logs, err := newNodeLog(cmd.ErrOrStderr(), logLevel)
			if err != nil {
				return &usageError{err}
			}

			defer logs.close()

			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGHUP) // its terminal was closed
			defer stop()

			dir, err := filepath.Abs(dataDir)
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

	cmd.Flags().BoolVar(&simulate, "simulate", false, "simulate the machines of platforms that have no connection "+
		"setting, each in a scratch directory below --data")
	cmd.Flags().StringVar(&packages, "agent-packages", agentPackagesDir, agentPackagesHelp)
	cmd.Flags().StringVar(&uiDir, "ui-dir", os.Getenv("MUSTER_UI_DIR"), uiDirHelp)
	cmd.Flags().IntVar(&nodes, "nodes", 1, "number of nodes: 1 or 3")
	cmd.Flags().StringVar(&dataDir, "data", "muster-dev", "`directory` for the state of all nodes")
	cmd.Flags().StringVar(&httpAddr, "http", "127.0.0.1:8000", "`address` of the first node's REST API and web interface")
	cmd.Flags().StringVar(&logLevel, "log-level", "warn", "log `level`: debug, info, warn or error")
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

// run starts a cluster of the given size in this process, with a demo organization, and prints how to use it. The first
// node serves the API at httpAddr. run returns when ctx is canceled or a node stops by itself.
func (d *dev) run(ctx context.Context, nodes int, httpAddr string) (err error) {
	lock, err := storage.Lock(d.dir)
	if err != nil {
		return fmt.Errorf("--data: %w", err)
	}

	defer lock.Close()

	// The presence of dev.json means that the cluster is ready, so remove the file that a killed run has left.
	infoFile := filepath.Join(d.dir, "dev.json")
	if err := os.Remove(infoFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	defer func() {
		os.Remove(infoFile)
		if ctx.Err() != nil {
			err = nil // stopped by the user, possibly before all nodes were ready
		}

		err = errors.Join(err, d.shutdown())
	}()

	info, err := d.start(ctx, nodes, httpAddr)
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
	return d.wait(ctx)
}

// start opens the nodes and creates the demo content. Call shutdown afterwards, even if start fails.
func (d *dev) start(ctx context.Context, nodes int, httpAddr string) (devInfo, error) {
	cfgs, err := d.configs(nodes, httpAddr)
	if err != nil {
		return devInfo{}, err
	}

	if err := d.openMachines(cfgs); err != nil {
		return devInfo{}, err
	}

	if err := d.open(ctx, cfgs); err != nil {
		return devInfo{}, err
	}

	return d.createContent(ctx)
}

// wait blocks until ctx is canceled, and returns nil, or until a node stops, and returns the reason.
func (d *dev) wait(ctx context.Context) error {
	stopped := make(chan error, 1)
	for _, m := range d.members {
		go func() {
			select {
			case err := <-m.done:
				stopped <- fmt.Errorf("%s: %w", m.cfg.Name, err)
			case <-ctx.Done():
			}
		}()
	}

	select {
	case <-ctx.Done():
		return nil
	case err := <-stopped:
		return err
	}
}

// shutdown stops the simulated machines and all nodes.
func (d *dev) shutdown() error {
	// The nodes stop one after another. Hide the warnings that the remaining ones log about that.
	d.logs.level.Set(max(d.logs.level.Level(), slog.LevelError))
	if d.machines != nil {
		d.machines.Close()
	}

	var errs []error
	for _, m := range d.members {
		errs = append(errs, m.shutdown())
	}

	return errors.Join(errs...)
}

// openMachines creates the driver of simulated machines for all nodes.
func (d *dev) openMachines(cfgs []config) error {
	if !d.simulate {
		return nil
	}

	urls := slicesx.Map(cfgs, func(c config) string { return "amqps://" + c.BusListen })

	machines, err := newMachines(d.version, filepath.Join(d.dir, "machines"), urls, d.log.With("part", "simulation"))
	if err != nil {
		return err
	}

	d.machines = machines
	for i := range cfgs {
		cfgs[i].drivers = &drivers.Set{ByClass: RealDrivers(), Any: d.machines}
	}

	return nil
}

// portsPerNode is the number of ports that a node listens on: API, cluster, gossip and bus.
const portsPerNode = 4

// configs returns the configurations of the nodes n1, n2 and so on. All nodes listen on the host of httpAddr, or on the
// loopback address if that host is unspecified. Only n1's API uses httpAddr itself.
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

	ports, err := d.loadOrChoosePorts(host, nodes)
	if err != nil {
		return nil, err
	}

	var cfgs []config
	for i := range nodes {
		addr := func(offset int) string { return net.JoinHostPort(host, strconv.Itoa(ports[portsPerNode*i+offset])) }
		c := defaultConfig(d.version)
		c.Name = "n" + strconv.Itoa(i+1)
		c.Data = filepath.Join(d.dir, c.Name)
		c.Advertise = host
		c.HTTP = addr(0)
		c.Cluster = addr(1)
		c.Gossip = addr(2)
		c.BusListen = addr(3)
		c.LocalBackupEvery = 0
		c.Drain = 0
		c.AgentPackages = d.packages
		c.UIDir = d.uiDir
		c.scratch = d.dir

		// Let platforms use this machine's own libvirt.
		c.PlatformAllow = "local"
		if i == 0 {
			c.HTTP = httpAddr
		}

		cfgs = append(cfgs, c)
	}

	return cfgs, nil
}

// loadOrChoosePorts returns portsPerNode ports for each node. The first run chooses free ports on host and stores them
// in ports.json, so that the nodes keep their addresses across restarts. It fails if the directory was created for a
// different number of nodes.
func (d *dev) loadOrChoosePorts(host string, nodes int) ([]int, error) {
	file := filepath.Join(d.dir, "ports.json")
	var ports []int
	if data, err := os.ReadFile(file); err == nil {
		if err := json.Unmarshal(data, &ports); err != nil {
			return nil, fmt.Errorf("%s is damaged; remove the directory to start from scratch: %w", file, err)
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	if len(ports) == portsPerNode*nodes {
		return ports, nil
	}

	if len(ports) > 0 {
		return nil, fmt.Errorf("%s was created with --nodes %d: pass the same number again, or use another --data",
			d.dir, len(ports)/portsPerNode)
	}

	ports, err := freeport.Take(host, portsPerNode*nodes)
	if err != nil {
		return nil, err
	}

	return ports, atomicfile.WriteJSON(file, ports)
}

// devStartTimeout bounds how long the nodes may take to become ready.
const devStartTimeout = 60 * time.Second

// open starts the nodes and waits until all are ready. It starts n1 and all existing members before it waits, because
// they need each other for a quorum. New nodes then join one at a time with a token.
func (d *dev) open(ctx context.Context, cfgs []config) error {
	readyCtx, cancel := context.WithTimeoutCause(ctx, devStartTimeout,
		fmt.Errorf("the nodes did not become ready within %s", devStartTimeout))
	defer cancel()

	var joining []config
	for i, cfg := range cfgs {
		if i > 0 && !cfg.isMember() {
			joining = append(joining, cfg)
		} else if err := d.openOne(ctx, cfg); err != nil {
			return err
		}
	}

	if err := d.waitReady(readyCtx); err != nil {
		return err
	}

	for _, cfg := range joining {
		token, err := d.members[0].core.cluster.CreateJoinToken(readyCtx, time.Hour)
		if err != nil {
			return err
		}

		cfg.Join = cfgs[0].Cluster
		cfg.TokenFile = filepath.Join(d.dir, "join-token")
		if err := atomicfile.Write(cfg.TokenFile, []byte(token+"\n")); err != nil {
			return err
		}

		// The token file is needed only for joining, so delete it whether or not that succeeds.
		if err := errors.Join(d.openOne(ctx, cfg), os.Remove(cfg.TokenFile)); err != nil {
			return err
		}

		if err := d.waitReady(readyCtx); err != nil {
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

// createContent prepares the cluster for use and returns what the user needs to connect. Every run creates a new
// sign-in code for the web interface. The first run also creates the organization, the environment and a reusable
// enrollment token.
func (d *dev) createContent(ctx context.Context) (devInfo, error) {
	node := d.members[0].core.cluster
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

	adminID, passwordFile, err := d.administrator(ctx)
	if err != nil {
		return info, err
	}

	info.Admin = devAdmin{Username: adminName, PasswordFile: passwordFile}
	err = node.Update(ctx, func(tx *state.Tx) error {
		code, err := account.CreateSignInCode(tx, account.SignIn{UserID: adminID, SessionEnds: tx.Now().Add(12 * time.Hour)})
		info.Web = strings.TrimSuffix(info.API, "api") + "#code=" + code
		return err
	})
	if err != nil {
		return info, fmt.Errorf("create a sign-in code: %w", err)
	}

	// The token file is written last, so its presence means that an earlier run has done the rest.
	if _, err := os.Stat(info.EnrollToken); err == nil {
		return info, nil
	}

	var tokenText string
	err = node.Update(ctx, func(tx *state.Tx) error {
		tx.SetActor(adminName)
		org, err := lookup.OrganizationByName(tx, info.Organization)
		if model.CodeOf(err) == model.NotFound {
			// false creates the organization without example content.
			org, err = orchestrate.CreateOrganization(tx, model.Organization{Name: info.Organization}, adminID, false)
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

		// 0 uses and the zero time make the token unlimited.
		_, tokenText, err = enrollTokens{hubs: true}.CreateEnrollToken(tx, org.ID, env.ID, 0, time.Time{})
		return err
	})
	if err != nil {
		return info, fmt.Errorf("create the organization and its token: %w", err)
	}

	return info, atomicfile.Write(info.EnrollToken, []byte(tokenText+"\n"))
}

// administrator waits for the first administrator. It returns the user's id and the file with the password.
func (d *dev) administrator(ctx context.Context) (id, file string, err error) {
	ctx, cancel := context.WithTimeout(ctx, devStartTimeout)
	defer cancel()
	admin, err := awaitFirstAdministrator(ctx, d.members[0].core.cluster.Local)
	if err != nil {
		return "", "", fmt.Errorf("wait for the first administrator: %w", err)
	}

	for _, m := range d.members {
		if _, err := os.Stat(m.cfg.passwordFile()); err == nil {
			return admin.ID, m.cfg.passwordFile(), nil
		}
	}

	return admin.ID, d.members[0].cfg.passwordFile(), nil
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
	fmt.Fprintf(d.out, "\nIn another terminal:\n  export MUSTER_SERVER=%s MUSTER_USER=%s MUSTER_PASSWORD_FILE=%s "+
		"MUSTER_ORG=%s\n",
		strings.TrimSuffix(i.API, "/api"), i.Admin.Username, shellQuote(i.Admin.PasswordFile), i.Organization)
	fmt.Fprintf(d.out,
		"\nStart an agent (it writes only below ./agent-root; omit --root and --simulate to manage this machine):\n"+
			"  %s run --bus %s --token-file %s --state ./agent-state --root ./agent-root --simulate --name web1 &\n",
		shellQuote(agentProgram()), i.Bus, shellQuote(i.EnrollToken))
	fmt.Fprint(d.out, "\nInstall an application from the library, or take a tour of the main commands:\n"+
		"  muster app install nginx web1\n  muster help getting-started\n\nCtrl-C stops the server.\n")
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

// shellQuote returns s quoted for a POSIX shell, if necessary.
func shellQuote(s string) string {
	if !strings.ContainsFunc(s, func(r rune) bool {
		return !strings.ContainsRune("/._-+:@%,=", r) &&
			(r > unicode.MaxASCII || (!unicode.IsLetter(r) && !unicode.IsDigit(r)))
	}) {
		return s
	}

	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
