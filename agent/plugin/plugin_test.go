package plugin

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
	"unicode"

	"github.com/muster-hq/muster/agent/inventory"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/sleep"
)

func TestMain(m *testing.M) {
	switch os.Args[len(os.Args)-1] {
	case SupervisorCommand:
		if Supervise(context.Background(), os.Stdin, os.Stdout) != nil {
			os.Exit(1)
		}

	case "reserve": // as the runtimes of Java and Node.js do
		if _, err := syscall.Mmap(-1, 0, 1<<30, syscall.PROT_WRITE,
			syscall.MAP_ANON|syscall.MAP_PRIVATE|syscall.MAP_NORESERVE); err == nil {
			sleep.For(context.Background(), 5*sampleInterval)
			fmt.Println(`{"present":true,"size":1}`)
		}
	default:
		m.Run()
	}
}

const (
	testSchema = `"schema":{"properties":{"size":{"type":"integer"},"note":{},"token":{"secret":true},"age":{"readOnly":true}}}`
	readSize   = `if [ -e data/a ]; then read -r size < data/a; echo "{\"present\":true,\"size\":$size}"; else echo '{"present":false}'; fi`
	applySize  = `if [ $MUSTER_ENSURE = absent ]; then rm data/a; else echo $MUSTER_ATTR_size > data/a; fi`
)

// start returns the root directory of a machine, with the resource "a" of the plugin "p".
func start(t *testing.T) *resourcetest.Directory {
	t.Parallel()
	d := resourcetest.NewDirectory(t, "a")
	d.Sh("mkdir -p data ." + ResourceTypeDir + " ." + FactDir)
	var err error
	d.Machine, err = sys.New(sys.Options{Root: d.Path})
	d.Must(err)
	t.Cleanup(func() { d.Machine.Close() })
	d.Type = New(d.Machine).Member("p")
	return d
}

// write writes the plugin "p". more is added to its response to "describe".
func write(d *resourcetest.Directory, dir, more, read, apply string) {
	script := fmt.Sprintf("#!/bin/sh\ncase $1 in\ndescribe) echo '{%s%s}';;\nread) %s\n;;\napply) %s\n;;\nesac\n",
		testSchema, more, read, apply)
	d.Must(d.Machine.WriteFile(dir+"/p", []byte(script), sys.Attr{Perm: 0o755, UID: -1, GID: -1}))
}

func TestSuite(t *testing.T) { suite(t, resourcetest.RunWithoutFaults) }

func suite(t *testing.T, run resourcetest.Runner) {
	d := start(t)
	write(d, ResourceTypeDir, `,"watch":["/data"]`, readSize, applySize)
	run(t, d.Type, resourcetest.Case{
		ID:       "a",
		Want:     `{"size":"1.0"}`,
		Other:    `{"size":9007199254740993}`,
		Absent:   `{"ensure":"absent"}`,
		Slow:     true,
		Invalid:  map[string]string{`{"size":"big"}`: "an integer is required", `{"age":1}`: "readOnly"},
		BadIDs:   map[string]string{"../a": "rename", "-rf": "rename"},
		Snapshot: func(*testing.T) string { return d.Sh("grep -r . data || true") },
	})
}

func TestMisbehavingPluginFailsAndLeavesNoProcess(t *testing.T) {
	const eater = `awk 'BEGIN { s = "x"; for (i = 0; i < 23; i++) s = s s; system("sleep 600") }'`
	for name, c := range map[string]struct{ limits, read, want string }{
		"hangs":         {`"readSeconds":1`, `trap '' TERM; sleep 600`, "longer than 1s"},
		"floods":        {``, `yes`, "more than 1 MiB"},
		"floods errors": {``, `yes >&2`, "more than 1 MiB"},
		"eats memory": {
			`"memoryMiB":40,"readSeconds":45`,
			`for i in 1 2 3 4 5 6; do (setsid ` + eater + ` &); done; sleep 600`,
			"more than 40 MiB",
		},
		"forks":        {`"readSeconds":45`, `for i in $(seq 300); do sleep 600 & done; wait`, "more than 256 processes"},
		"crashes":      {``, `kill -SEGV 0`, "SIGSEGV"},
		"raises limit": {`"memoryMiB":9999`, ``, "from 1 to 1024"},
		"is silent":    {``, `true`, "it is empty"},
		"chats":        {``, `echo '{"present":true}' $MUSTER_ATTR_token`, "not valid JSON"},
		"leaks":        {``, `printf '\033[2J\n' >&2; cat >&2; exit 3`, `"token":"***"`},
		"does nothing": {``, `echo '{"present":true,"size":2}'`, "reported success, but read still differs in: size, token"},
		"wrong type":   {``, `echo '{"present":true,"size":"1"}'`, "size does not match"},
		"unknown key":  {``, `echo '{"present":true,"error":1}'`, "unknown attribute"},
		"no presence":  {``, `echo '{"size":1}'`, `needs "present"`},
		"huge":         {``, `printf '{"present":true,"note":"%20000s"}' x`, "larger than 16 KiB"},
		"deep":         {``, `echo '{"present":true,"note":[[[[[[[[[[1]]]]]]]]]]}'`, "nested"},
		"escapes":      {``, `printf %s '{"present":true,"note":"\u001b"}'`, "control character"},
	} {
		t.Run(name, func(t *testing.T) {
			d := start(t)
			d.Sh("touch pids")
			write(d, ResourceTypeDir, `,"limits":{`+c.limits+`}`, "(setsid sleep 600 >&- 2>&- & echo $! >> pids); "+c.read, "true")
			text := d.Refuses(`{"size":1,"token":"sesame"}`, c.want)
			if strings.Contains(text, "sesame") || strings.ContainsFunc(text, unicode.IsControl) {
				t.Errorf("the error is %q", text)
			}

			d.Sh("for pid in $(cat pids); do test ! -e /proc/$pid; done")
		})
	}
}

func TestPluginThatKillsItsSupervisorLeavesNoProcess(t *testing.T) {
	d := start(t)
	d.Sh("mkfifo ready never")
	write(d, ResourceTypeDir, `,"limits":{"readSeconds":45}`, `exec 3<> ready 4> lock; flock 4
		for escape in setsid 'env -i'; do $escape /bin/sh -c 'echo >&3; read line < never' & read line <&3; done; kill -KILL $PPID`, "")
	d.Refuses(`{}`, "supervisor failed")
	d.Sh("flock -w 60 lock true")
}

func TestReservedMemoryDoesNotCount(t *testing.T) {
	d := start(t)
	write(d, ResourceTypeDir, "", "/proc/$PPID/exe reserve", "false")
	d.Observes(`{"size":1}`, "null")
}

func TestDryRunDoesNotChangeWhatIsUninstalled(t *testing.T) {
	d := start(t)
	write(d, ResourceTypeDir, "", readSize, applySize+"; echo $MUSTER_ATTR_size > given")
	uninstall := d.Install(`{"size":1}`)
	d.Observes(`{"size":2}`, `{"size":1}`)
	uninstall(resource.Removed)
	d.Expect("cat given", "1")
}

func TestUninstallLeavesResourcesOfAPluginThatKeepsThem(t *testing.T) {
	d := start(t)
	write(d, ResourceTypeDir, `,"keep":true`, readSize, applySize)
	d.Install(`{"size":1}`)(resource.Stays)
	d.Expect("cat data/a", "1")
}

func TestPluginRunsOnlyIfProtected(t *testing.T) {
	d := start(t)
	d.Refuses(`{}`, "is not installed")
	write(d, ResourceTypeDir, "", readSize, applySize)
	uninstall := d.Install(`{"size":1}`)
	for _, name := range []string{"etc", "." + ResourceTypeDir + "/p"} {
		d.Sh("chmod g+w " + name)
		d.Refuses(`{}`, "others than root")
		d.Sh("chmod g-w " + name)
	}

	d.Sh("rm -r etc")
	uninstall(resource.Stays)
}

func TestSecretsAreMaskedAndChangingStateIsOneError(t *testing.T) {
	d := start(t)
	write(d, ResourceTypeDir, "", `echo "{\"present\":true,\"size\":$$,\"token\":\"sesame\"}"`, "true")
	d.Observes(`{"token":"other"}`, `{"token":"***"}`)
	if state, err := d.Type.Read(t.Context(), "a"); err != nil || state["token"] != "***" {
		t.Errorf("Read = %v, %v", state, err)
	}

	_, checkErr := d.Type.Check(t.Context(), "a", []byte(`{"size":0}`))
	trialErr := Trial{Program: d.Type.(*Type).program, Name: "a", Out: t.Output()}.Run(t.Context())
	if text := fmt.Sprint(checkErr, trialErr); strings.Count(text, "size changes each time") != 2 {
		t.Error(text)
	}
}

func TestFactsOutlastRestartAndFailure(t *testing.T) {
	d := start(t)
	open := func() *Facts {
		return NewFacts(inventory.Linux{}, d.Machine, d.Path+"/kept", slog.New(slog.DiscardHandler))
	}
	f := open()
	expect := func(size string, failed bool) {
		t.Helper()
		f.Update(t.Context())
		if all := open().Facts(); text(all["plugin.p.size"]) != size ||
			(all["plugin.p.error"] != nil) != failed || all["kernelName"] != "linux" {
			t.Errorf("want size %s and failed %t: %v", size, failed, all)
		}
	}

	write(d, FactDir, "", `echo ran >> runs; echo '{"size":3}'`, "")
	expect("3", false)
	expect("3", false)
	d.Expect("cat runs", "ran")
	for _, answer := range []string{`{"kernelName":"x"}`, `{"note":[]}`, `{"note":"a\nb"}`} {
		write(d, FactDir, "", "printf %s '"+answer+"'", "")
		expect("3", true)
	}

	d.Sh("rm -r etc")
	expect("null", false)
}

func TestEventsThatCauseEventsAreThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 6*eventRefill+time.Second)
		defer cancel()

		events := make(chan string, 1)
		passed := 0
		events <- "a"
		throttle(ctx, events, func(id string) {
			passed++
			events <- id
		})

		if passed != eventBurst+6 {
			t.Errorf("%d events passed", passed)
		}
	})
}

func TestWrongDescriptionIsExplained(t *testing.T) {
	for answer, want := range map[string]string{
		`{}`:               "needs properties",
		`{"name":"files"}`: "unknown attribute",
		`{"interval":1}`:   "from 5",
		`{"watch":["a"]}`:  "absolute",
		`{"schema":{"properties":{"present":{}}}}`:             "rename",
		`{"schema":{"properties":{"a":{"$ref":"file:///a"}}}}`: "$ref is not supported",
	} {
		if _, err := parseDescription([]byte(answer)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %q", answer, err, want)
		}
	}
}

func FuzzAnswers(f *testing.F) {
	f.Add([]byte("{"+testSchema+"}"), []byte(`{"size":1}`), []byte(`{"present":true,"size":1e999}`))
	f.Add([]byte(`{"schema":{"properties":{},"required":[{},{}]}}`), []byte(`{}`), []byte(`{}`))
	f.Fuzz(func(t *testing.T, description, want, answer []byte) {
		d, err := parseDescription(description)
		if err != nil {
			return
		}

		if facts, _ := d.parseFacts("plugin.p.", answer); len(encode(facts)) > maxFactBytes {
			t.Error("the facts are too large")
		}

		r, err := d.parseRequest("a", want)
		if state, stateErr := d.parseState(answer); err == nil && stateErr == nil && len(encode(d.compare(r, state))) == 0 {
			t.Error("the difference is not JSON")
		}
	})
}

func TestReadMaySayInWordsWhatDiffers(t *testing.T) {
	d := start(t)
	write(d, ResourceTypeDir, "", `test -e data/a || printf '{"differs":"not %s",' $MUSTER_ATTR_token; test ! -e data/a || printf '{'
		echo '"present":true,"token":"sesame"}'`, "touch data/a")
	const want = `{"token":"sesame"}`
	diff, err := d.Type.Apply(t.Context(), "a", []byte(want))
	if err != nil || diff.Observed["differs"] != "not ***" {
		t.Fatalf("got %v, %v", diff, err)
	}

	if diff, err = d.Type.Check(t.Context(), "a", []byte(want)); err != nil || !diff.Empty() {
		t.Errorf("after apply: %v, %v", diff, err)
	}
}
