package playbooks

import (
	"context"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"os/user"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/exactjson"
	"github.com/muster-hq/muster/internal/resourcetype"
)

//go:embed launcher/*.py launcher/*_plugins/*.py
var launcher embed.FS

// SupervisorCommand is the argument with which this program starts itself for each run. It must then call Supervise.
const SupervisorCommand = "supervise-playbook"

const (
	// Everything that may contain secrets goes into a scratch directory in memory: the variables, and what a
	// controller would keep in its temporary directory. Nothing in it is executed, so it may be mounted with noexec.
	scratchParent = "/dev/shm"
	scratchPrefix = "muster-playbook-"

	// rolesPlaybook is generated for the attribute roles. It is in the tree, because Ansible looks for roles and
	// variables next to the playbook.
	rolesPlaybook = ".muster-roles.yml"

	stopGrace = 2 * time.Second // between SIGTERM and SIGKILL
	maxOutput = 4 << 10         // bytes of Ansible's own messages
)

// outcome is the result of one run of ansible-playbook.
type outcome struct {
	report
	failure error // nil if the run succeeded
}

// purpose says why Ansible runs.
type purpose int

const (
	toApply   purpose = iota // it only checks if the playbook only observes
	toRecheck                // the launcher has accepted the playbook before
)

// launch tells launcher/launch.py about a run.
type launch struct {
	Host          string                              `json:"host"`
	Groups        []string                            `json:"groups"`
	Inventory     string                              `json:"inventory"`
	Vault         map[string]resourcetype.VaultSecret `json:"vault"`
	Concurrency   int                                 `json:"concurrency"` // see resource.ConcurrencyOf
	IsCheck       bool                                `json:"isCheck"`
	Observes      bool                                `json:"observes"`
	IsFirstRun    bool                                `json:"isFirstRun"`
	Notifications string                              `json:"notifications"` // a directory, or "" in a check
}

// run runs a playbook. It first restores the tree, so a run never depends on what somebody has edited there. It returns
// an error if no task could run. The caller holds the slot.
func (c *Type) run(ctx context.Context, w *wanted, why purpose) (outcome, error) {
	python, err := c.findPython()
	if err != nil {
		return outcome{}, err
	}

	if err := c.syncTree(w); err != nil {
		return outcome{}, fmt.Errorf("copy the tree to %s: %w", w.Directory, err)
	}

	scratch, err := os.MkdirTemp(scratchParent, fmt.Sprint(scratchPrefix, os.Getpid(), "-"))
	if err != nil {
		return outcome{}, fmt.Errorf("create a directory in memory: %w", err)
	}

	defer os.RemoveAll(scratch)

	l := launch{
		Host:        w.Host,
		Groups:      w.Groups,
		Inventory:   w.Inventory,
		Vault:       w.Vault,
		Concurrency: resource.ConcurrencyOf(ctx),
		IsCheck:     w.Observe || why == toRecheck,
		Observes:    w.Observe,
		IsFirstRun:  why == toApply,
	}
	if !l.IsCheck {
		l.Notifications = c.stateFile(w.id, notificationsExtension)
	}

	if err := writeInputs(scratch, w, l); err != nil {
		return outcome{}, fmt.Errorf("prepare the run: %w", err)
	}

	timeout := seconds(w.Timeout, resourcetype.DefaultPlaybookTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("it took longer than its timeout of %s", timeout))
	defer cancel()

	result, runErr := c.supervise(ctx, job{
		Argv: append(python, arguments(scratch, w, l.IsCheck)...),
		Env:  environment(scratch, w),
		Dir:  w.Directory,
	})

	r, err := readEvents(filepath.Join(scratch, "events"))
	if err != nil {
		return outcome{}, err
	}

	failure := explainFailure(r, result, runErr)
	switch {
	case failure != nil && len(r.tasks) == 0:
		return outcome{}, failure
	case failure != nil, slices.ContainsFunc(r.tasks, func(t task) bool { return !t.isImplicit() }):
		return outcome{report: r, failure: failure}, nil
	}

	return outcome{}, fmt.Errorf("no task ran, because no play matches the host %s or no task has the tags: "+
		"add the host to the inventory, or set host or groups", w.Host)
}

// findPython returns the command line of the interpreter that has Ansible, from the first line of ansible-playbook.
func (c *Type) findPython() ([]string, error) {
	program := c.options.Program
	if !path.IsAbs(program) {
		program, _ = sys.FindProgram(program) // reading it fails
	}

	script, err := os.ReadFile(program)
	if err != nil {
		return nil, fmt.Errorf("%s is not installed: add the package ansible-core to the application", c.options.Program)
	}

	line, _, _ := strings.Cut(string(script), "\n")
	interpreter, isScript := strings.CutPrefix(line, "#!")
	if !isScript || !strings.Contains(interpreter, "python") {
		return nil, fmt.Errorf("%s is not a Python script: replace it with a link to Ansible's own program", program)
	}

	return strings.Fields(interpreter), nil
}

func readEvents(name string) (report, error) {
	events, err := os.Open(name)
	if err != nil {
		return report{}, fmt.Errorf("read the report of its tasks: %w", err)
	}

	defer events.Close()
	return parseEvents(events)
}

// explainFailure returns why a run failed, or nil if it succeeded.
func explainFailure(r report, result sys.Result, runErr error) error {
	const hostFailed = 2 // the exit status of ansible-playbook after a failed task
	tasks := r.tasks
	switch {
	case len(r.refusals) > 0 && len(tasks) == 0:
		return errors.New("refused before its first task: " + summarizeRefusals(r.refusals))
	case len(r.refusals) > 0:
		return fmt.Errorf("stopped after %s: %s", tasks[len(tasks)-1].label(), summarizeRefusals(r.refusals))
	case runErr != nil && len(tasks) > 0:
		return fmt.Errorf("after %s: %w", tasks[len(tasks)-1].label(), runErr)
	case runErr != nil:
		return runErr
	case result.ExitCode == 0:
		return nil
	}

	// An earlier failure may have been rescued, and tasks of an "always" block may follow the last one.
	for i, t := range slices.Backward(tasks) {
		if t.Status == statusFailed && (result.ExitCode == hostFailed || i == len(tasks)-1) {
			return t.failure()
		}
	}

	return fmt.Errorf("ansible-playbook exited with status %d: %s", result.ExitCode, strings.TrimSpace(result.Stderr))
}

// summarizeRefusals returns the first reasons on one line.
func summarizeRefusals(refusals []string) string {
	const maxRefusals = 5
	text := strings.Join(refusals[:min(len(refusals), maxRefusals)], " | ")
	if len(refusals) > maxRefusals {
		text += fmt.Sprintf(" | and %d more", len(refusals)-maxRefusals)
	}

	return text
}

// writeInputs writes the launcher and the files that it reads to a scratch directory.
func writeInputs(scratch string, w *wanted, l launch) error {
	scripts, _ := fs.Sub(launcher, "launcher") // the name is valid
	if err := os.CopyFS(scratch, scripts); err != nil {
		return err
	}

	variables, err := encodeVariables(w.Vars)
	if err != nil {
		return err
	}

	description, _ := json.Marshal(l) // it has only plain values
	for name, content := range map[string]string{
		"job.json":    string(description),
		"vars.json":   variables,
		"empty.cfg":   "",
		"no-password": "none\n",
		"events":      "",
	} {
		if err := os.WriteFile(filepath.Join(scratch, name), []byte(content), 0o600); err != nil {
			return err
		}
	}

	return nil
}

// encodeVariables returns the extra variables in Ansible's JSON format, with every string marked as unsafe so that it
// is never evaluated as Jinja. YAML's !unsafe would turn the string "1" into a number from Ansible 2.19 on.
func encodeVariables(vars map[string]json.RawMessage) (string, error) {
	data, err := json.Marshal(vars)
	if err != nil {
		return "", fmt.Errorf("encode vars: %w", err)
	}

	plain := map[string]any{}
	if err := exactjson.Decode(data, &plain); err != nil {
		return "", fmt.Errorf("encode vars: %w", err)
	}

	marked := resourcetype.MapTexts(plain, func(text string) any {
		return map[string]string{"__ansible_unsafe": text}
	})

	data, err = json.Marshal(marked)
	return string(data), err
}

// arguments returns the launcher and its arguments.
func arguments(scratch string, w *wanted, isCheck bool) []string {
	// --diff prints nothing here. It makes modules return the contents that the callback passes on.
	args := []string{scratch + "/launch.py", "--extra-vars=@" + scratch + "/vars.json", "--diff"}
	if isCheck {
		args = append(args, "--check")
	}

	if len(w.Tags) > 0 {
		args = append(args, "--tags="+strings.Join(w.Tags, ","))
	}

	if len(w.SkipTags) > 0 {
		args = append(args, "--skip-tags="+strings.Join(w.SkipTags, ","))
	}

	if w.Playbook == "" {
		return append(args, path.Join(w.Directory, rolesPlaybook))
	}

	return append(args, path.Join(w.Directory, w.Playbook))
}

// environment returns the variables for ansible-playbook. They take precedence over the project's ansible.cfg, which
// was written for a controller.
func environment(scratch string, w *wanted) []string {
	// Ansible would fall back on a configuration of this machine.
	config := path.Join(w.Directory, resourcetype.AnsibleConfig)
	if _, err := os.Stat(config); err != nil {
		config = scratch + "/empty.cfg"
	}

	env := []string{
		"ANSIBLE_CONFIG=" + config,
		"ANSIBLE_STDOUT_CALLBACK=muster",
		"ANSIBLE_STRATEGY=linear",
		"ANSIBLE_NOCOLOR=1",

		// Inventory scripts and plugins would ask a cloud from every host.
		"ANSIBLE_INVENTORY_ENABLED=yaml,ini",
		"ANSIBLE_INVENTORY_ANY_UNPARSED_IS_FAILED=1",

		// Nothing may reach a disk or the journal.
		"ANSIBLE_NO_TARGET_SYSLOG=1",
		"ANSIBLE_LOG_PATH=/dev/null",
		"ANSIBLE_CACHE_PLUGIN=memory",
		"ANSIBLE_RETRY_FILES_ENABLED=0",
		"ANSIBLE_KEEP_REMOTE_FILES=0",
		"ANSIBLE_PIPELINING=1",
		"ANSIBLE_LOCAL_TEMP=" + scratch + "/local",

		// Nobody can answer a prompt, and the password file that ansible.cfg names does not exist here.
		"ANSIBLE_ASK_VAULT_PASS=0",
		"ANSIBLE_VAULT_PASSWORD_FILE=" + scratch + "/no-password",
		"ANSIBLE_VAULT_IDENTITY_LIST=" + scratch + "/no-password",
	}

	if account, err := user.Current(); err == nil {
		env = append(env, "HOME="+account.HomeDir, "USER="+account.Username, "LOGNAME="+account.Username)
	}

	// Tasks may run as other users, who must not learn the password of a proxy.
	return append(env, sys.PublicProxyEnvironment()...)
}

// removeStaleScratch removes the scratch directories that killed agents have left behind.
func removeStaleScratch() {
	dirs, _ := filepath.Glob(filepath.Join(scratchParent, scratchPrefix+"*")) // the pattern is valid
	for _, dir := range dirs {
		number, _, _ := strings.Cut(strings.TrimPrefix(filepath.Base(dir), scratchPrefix), "-")
		pid, err := strconv.Atoi(number)
		if err == nil && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			_ = os.RemoveAll(dir) // it may belong to another user
		}
	}
}

// job is the program that a supervisor runs.
type job struct {
	Argv, Env []string
	Dir       string
}

// verdict is what a supervisor reports about its job.
type verdict struct {
	Result sys.Result
	Error  string
}

// supervise runs a job below a supervisor, which is a new process of the agent's own binary. Killing ansible-playbook
// alone would leave its workers and modules running. The supervisor stops all of them when ctx ends or the agent dies.
func (c *Type) supervise(ctx context.Context, j job) (sys.Result, error) {
	input, err := json.Marshal(j)
	if err != nil {
		return sys.Result{}, err
	}

	supervisor, err := c.machine.Run(ctx, sys.Command{
		Argv:          []string{"/proc/self/exe", SupervisorCommand},
		Stdin:         input,
		Grace:         time.Minute, // the supervisor exits as soon as its descendants are gone
		Supervises:    true,
		StartsDaemons: true,
	})

	var v verdict
	switch {
	case ctx.Err() != nil:
		return sys.Result{}, context.Cause(ctx)
	case err != nil:
		return sys.Result{}, err
	case json.Unmarshal([]byte(supervisor.Stdout), &v) != nil:
		return sys.Result{}, fmt.Errorf("its supervisor exited with status %d: %s", supervisor.ExitCode, supervisor.Stderr)
	case v.Error != "":
		return sys.Result{}, errors.New(v.Error)
	}

	return v.Result, nil
}

// Supervise is the main function of the supervisor process. It reads a job from stdin, runs it, and writes the outcome
// to stdout. After SIGTERM, it stops all its descendants before it returns.
func Supervise(ctx context.Context, stdin io.Reader, stdout io.Writer) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()

	var j job
	if err := json.NewDecoder(stdin).Decode(&j); err != nil {
		return err
	}

	machine, err := sys.New(sys.Options{})
	if err != nil {
		return err
	}

	var v verdict
	v.Result, err = machine.Run(ctx, sys.Command{
		Argv:        j.Argv,
		Env:         j.Env,
		Dir:         j.Dir,
		Limit:       maxOutput,
		Grace:       stopGrace,
		OwnsProcess: true,
	})
	if err != nil {
		v.Error = err.Error()
	}

	return json.NewEncoder(stdout).Encode(v)
}
