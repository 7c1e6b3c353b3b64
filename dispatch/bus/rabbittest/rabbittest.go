// Package rabbittest starts RabbitMQ for tests.
package rabbittest

import (
	"bytes"
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
)

// binDir contains Debian's programs. Those on the PATH are wrappers that change the user.
const binDir = "/usr/lib/rabbitmq/bin"

const password = "only-for-this-test"

// Broker is a RabbitMQ server that runs for the duration of a test.
type Broker struct {
	URL      string // for the orchestrator, with user and password
	AgentURL string // for agents, without a user
	env      []string
	options  Options
}

// Options are the options of StartAt.
type Options struct {
	Host   string   // address to listen on; default 127.0.0.1
	Port   int      // default: a free port
	Prefix []string // begins each command line, for example to enter a network namespace
	Auth   string   // URL of rabbitauth.Handler, without a final slash
	Config string   // rabbitmq.conf; default: one with Auth and the user orchestrator
}

// PasswordFile writes the orchestrator's password to a temporary file and returns its path.
func PasswordFile(t testing.TB) string {
	t.Helper()
	f := filepath.Join(t.TempDir(), "broker-password")
	if err := os.WriteFile(f, []byte(password+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	return f
}

// Need skips the test if RabbitMQ is not installed. If CI=true, it fails the test.
func Need(t testing.TB) {
	t.Helper()
	if _, err := os.Stat(filepath.Join(binDir, "rabbitmq-server")); err != nil {
		const reason = "RabbitMQ is not installed: apt-get install --no-install-recommends rabbitmq-server"
		if os.Getenv("CI") == "true" {
			t.Fatal(reason)
		}

		t.Skip(reason)
	}
}

// Start starts a broker that uses auth (see rabbitauth.Handler) for all users but the orchestrator, and stops
// it at the end of the test. If RabbitMQ is not installed, see Need.
func Start(t testing.TB, auth http.Handler) *Broker {
	t.Helper()
	Need(t)
	web := httptest.NewServer(auth)
	t.Cleanup(web.Close)
	return StartAt(t, Options{Auth: web.URL})
}

// StartAt starts a RabbitMQ server with its own temporary directory and free ports, and waits until it accepts logins.
// The server is stopped and its directory removed when the test ends. If RabbitMQ is not installed, see Need.
func StartAt(t testing.TB, o Options) *Broker {
	t.Helper()
	Need(t)

	// t.TempDir fails the test if the Erlang node still writes files while the directory is removed.
	dir, err := os.MkdirTemp("", "rabbittest")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	ports, err := freeport.Take("127.0.0.1", 3)
	if err != nil {
		t.Fatal(err)
	}

	if o.Port == 0 {
		o.Port = ports[0]
	}

	if o.Host == "" {
		o.Host = "127.0.0.1"
	}

	// Erlang needs two ports of its own: one for connections between nodes, and one for its port mapper.
	distPort := ports[1]
	epmdPort := ports[2]
	b := &Broker{
		URL:      fmt.Sprintf("amqp://orchestrator:%s@%s:%d", password, o.Host, o.Port),
		AgentURL: fmt.Sprintf("amqp://%s:%d", o.Host, o.Port),
		options:  o,
	}

	b.env = environment(dir, o.Host, o.Port, distPort, epmdPort)
	write(t, dir, "rabbitmq.conf", cmp.Or(o.Config, configuration(o.Auth)))
	write(t, dir, "enabled_plugins", "[rabbitmq_auth_backend_http,rabbitmq_auth_backend_cache].\n")
	b.run(t, dir, epmdPort)
	return b
}

func environment(dir, host string, port, dist, epmd int) []string {
	home := filepath.Join(dir, "home")
	return append(os.Environ(), "HOME="+home, "LANG=C.UTF-8", "PATH="+binDir+":"+os.Getenv("PATH"),
		fmt.Sprint("ERL_EPMD_PORT=", epmd), "ERL_EPMD_ADDRESS=127.0.0.1",
		fmt.Sprintf("RABBITMQ_NODENAME=muster%d@localhost", port),
		"RABBITMQ_NODE_IP_ADDRESS="+host, fmt.Sprint("RABBITMQ_NODE_PORT=", port), fmt.Sprint("RABBITMQ_DIST_PORT=", dist),
		"RABBITMQ_MNESIA_BASE="+filepath.Join(dir, "mnesia"), "RABBITMQ_LOG_BASE="+filepath.Join(dir, "log"),
		"RABBITMQ_PID_FILE="+filepath.Join(dir, "pid"), "RABBITMQ_CONFIG_FILE="+filepath.Join(dir, "rabbitmq.conf"),
		"RABBITMQ_ENABLED_PLUGINS_FILE="+filepath.Join(dir, "enabled_plugins"), "RABBITMQ_CONF_ENV_FILE=/dev/null",
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-kernel inet_dist_use_interface {127,0,0,1}")
}

func configuration(web string) string {
	return strings.Join([]string{
		"default_user = orchestrator", "default_pass = " + password,
		"auth_backends.1 = internal", "auth_backends.2 = cache",
		"auth_cache.cached_backend = http", "auth_cache.cache_ttl = 15000",
		"auth_http.http_method = post",
		"auth_http.user_path = " + web + "/user", "auth_http.vhost_path = " + web + "/vhost",
		"auth_http.resource_path = " + web + "/resource", "auth_http.topic_path = " + web + "/topic",
		"log.console = false", "",
	}, "\n")
}

func write(t testing.TB, dir, name, text string) {
	t.Helper()
	for _, d := range []string{"home", "mnesia", "log"} {
		if err := os.MkdirAll(filepath.Join(dir, d), 0o700); err != nil {
			t.Fatal(err)
		}
	}

	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// command returns the command for one of RabbitMQ's programs.
func (b *Broker) command(program string, args ...string) *exec.Cmd {
	argv := append(append([]string{}, b.options.Prefix...), filepath.Join(binDir, program))
	argv = append(argv, args...)
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env = b.env
	return cmd
}

// run starts the server and waits until it accepts logins.
func (b *Broker) run(t testing.TB, dir string, epmd int) {
	t.Helper()
	var out bytes.Buffer
	cmd := b.command("rabbitmq-server")
	cmd.Stdout = &out
	cmd.Stderr = &out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.WaitDelay = 5 * time.Second // epmd keeps the output open
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait() // the exit status does not matter
		close(exited)
	}()

	t.Cleanup(func() { b.stop(t, cmd, exited, epmd) })
	pid := filepath.Join(dir, "pid")
	await(t, "RabbitMQ is up", exited, func() bool {
		return b.command("rabbitmqctl", "-q", "wait", "--timeout", "60", pid).Run() == nil
	})
	b.Ctl(t, "await_startup", "--timeout", "60")
}

func (b *Broker) stop(t testing.TB, cmd *exec.Cmd, exited <-chan struct{}, epmd int) {
	_ = cmd.Process.Signal(syscall.SIGTERM) // it may have exited
	select {
	case <-exited:
	case <-time.After(20 * time.Second):
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		<-exited
	}

	argv := append(append([]string{}, b.options.Prefix...), "epmd", "-port", fmt.Sprint(epmd), "-kill")
	kill := exec.Command(argv[0], argv[1:]...)
	kill.Env = b.env
	if out, err := kill.CombinedOutput(); err != nil {
		t.Logf("epmd: %v: %s", err, out)
	}
}

// await waits until cond is true. It fails the test if the server exits.
func await(t testing.TB, what string, gone <-chan struct{}, cond func() bool) {
	t.Helper()
	poll.Until(t, what, func() bool {
		select {
		case <-gone:
			t.Fatalf("RabbitMQ exited before: %s", what)
		default:
		}

		return cond()
	})
}

// Ctl runs rabbitmqctl and returns its output.
func (b *Broker) Ctl(t testing.TB, args ...string) string {
	t.Helper()
	out, err := b.command("rabbitmqctl", append([]string{"-q"}, args...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("rabbitmqctl %s: %v: %s", args[0], err, out)
	}

	return string(out)
}

// Shell runs a shell script with RabbitMQ's programs in its PATH. Its standard input is the orchestrator's password,
// once in each line.
func (b *Broker) Shell(t testing.TB, script string) {
	t.Helper()
	cmd := exec.Command("sh", "-e", "-c", script)
	if p := b.options.Prefix; len(p) > 0 {
		cmd = exec.Command(p[0], append(append([]string{}, p[1:]...), cmd.Args...)...)
	}

	cmd.Env = b.env
	cmd.Stdin = strings.NewReader(strings.Repeat(password+"\n", 2))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s\n%s", err, out, script)
	}
}
