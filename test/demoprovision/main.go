// Command demoprovision demonstrates provisioning. It creates a machine for a new host, installs an application on it,
// and then stops, starts and destroys it. The commands are in demo.sh and pxe.sh, and run against a private libvirtd
// that leaves nothing behind. Run it as root from the repository's root.
package main

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hq/muster/test/lab/hypervisor"
	"github.com/muster-hq/muster/test/site"
)

var (
	//go:embed common.sh
	commonScript string
	//go:embed demo.sh
	libvirtScript string
	//go:embed pxe.sh
	pxeScript string
)

// runTimeout includes the build of the image on a slow machine.
const runTimeout = 30 * time.Minute

func main() {
	driver := flag.String("driver", "lxc",
		"lxc for a container, qemu for a virtual machine, or pxe for one that boots from the network")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)

	err := prepareAndRun(ctx, *driver)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "\nthe demonstration failed:", err)
		os.Exit(1)
	}
}

func prepareAndRun(ctx context.Context, driver string) error {
	if err := prepare(ctx, driver); err != nil {
		return err
	}

	return run(ctx, ".", driver, os.Stdout)
}

// prepare checks the conditions and installs missing packages.
func prepare(ctx context.Context, driver string) error {
	if driver != "lxc" && driver != "qemu" && driver != "pxe" {
		return fmt.Errorf("the driver is lxc, qemu or pxe, not %q", driver)
	}

	if os.Geteuid() != 0 {
		return errors.New("it starts libvirtd, which needs root; make demo needs none")
	}

	setup := exec.CommandContext(ctx, "scripts/setup-lab", strings.Fields(hypervisor.Packages+" ipxe ipxe-qemu")...)
	setup.Stdin = os.Stdin
	setup.Stdout = os.Stdout
	setup.Stderr = os.Stderr
	return setup.Run()
}

// run starts a private hypervisor and one node, writes a Debian image with the agent into the hypervisor's pool, and
// runs the demonstration's script for the driver lxc, qemu or pxe. The script's output goes to out.
func run(ctx context.Context, repository, driver string, out io.Writer) (err error) {
	ctx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()

	start := time.Now()
	dir, err := os.MkdirTemp("", "muster-demo-")
	if err != nil {
		return err
	}

	defer os.RemoveAll(dir)

	fmt.Fprintln(out, "Starting a private libvirtd and a node")
	h, err := hypervisor.Start(ctx)
	if err != nil {
		return err
	}

	defer h.Close()

	cfg := site.Config{Dir: dir, Nodes: 1}
	script := libvirtScript
	did := "Provisioned, stopped, started and destroyed"
	if driver == "pxe" {
		cfg.Args = pxeArguments()
		script = pxeScript
		did = "Installed over the network"
	}

	l, err := startLab(ctx, h, repository, cfg)
	if err != nil {
		return err
	}

	defer func() { err = errors.Join(err, l.site.Stop(), l.site.FindPanics()) }()

	fmt.Fprintln(out, "Writing a Debian image with the agent (the first run builds it, which takes about a minute)")
	if err := (hypervisor.Image{Repository: repository}).Write(ctx, filepath.Join(h.Pool, "debian.img")); err != nil {
		return err
	}

	if driver == "pxe" {
		stop, err := l.preparePXE(ctx)
		if err != nil {
			return err
		}

		defer stop()
	}

	cmd := l.shell(ctx, commonScript+script, driver)
	cmd.Stdout = out
	cmd.Stderr = out
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%w\nthe log of the node ends with:\n%s", err, l.site.Nodes[0].Tail())
	}

	fmt.Fprintf(out, "\n%s in %.0f s\n", did, time.Since(start).Seconds())
	return nil
}

// lab is a cluster that runs in a hypervisor's network.
type lab struct {
	*hypervisor.Hypervisor
	site     *site.Site
	bin, dir string
	node     *site.Node // that commands use
}

// startLab starts nodes that the hypervisor's machines can reach.
func startLab(ctx context.Context, h *hypervisor.Hypervisor, repository string, cfg site.Config) (_ *lab, err error) {
	if cfg.Bin, err = filepath.Abs(filepath.Join(repository, "bin")); err != nil {
		return nil, err
	}

	cfg.Host = hypervisor.Address
	cfg.Prefix = h.Prefix()
	cfg.Dial = h.Dial
	cfg.Args = append(cfg.Args, "--platform-allow", "local")
	s, err := site.Start(ctx, cfg)
	if err != nil {
		return nil, err
	}

	return &lab{Hypervisor: h, site: s, bin: cfg.Bin, dir: cfg.Dir, node: s.Nodes[0]}, nil
}

// shell returns a command that runs a script on the hypervisor, where muster is logged in to the environment Dev of
// acme.
func (l *lab) shell(ctx context.Context, script string, args ...string) *exec.Cmd {
	cmd := l.Command(ctx, append([]string{"bash", "-euo", "pipefail", "-c", "cd; " + script, "bash"}, args...)...)
	cmd.Env = []string{
		"PATH=" + l.bin + ":" + os.Getenv("PATH"), "HOME=" + l.dir, "LANG=C.UTF-8",
		"MUSTER_SERVER=" + l.node.API(), "MUSTER_USER=admin",
		"MUSTER_PASSWORD_FILE=" + l.site.AdminPasswordFile(), "MUSTER_ORG=acme",
	}

	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}
