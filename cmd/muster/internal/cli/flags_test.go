package cli

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/suggest"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
)

// flagsThatNeedData returns the flags whose effect does not show on the canned responses of a flagProbe, with the
// reason. A key is a flag, or a command and a flag.
func flagsThatNeedData() map[string]string {
	const connection = "all commands read it in one place: TestCredentialsThatWouldBeIgnoredAreRefused"
	const responses = "it needs a run with responses"
	return map[string]string{
		"user": connection, "password-file": connection, "api-key-file": connection, "server": connection,
		"context": connection,
		"quiet":   "it needs a command that prints a note: TestQuietAndDebug", "debug": "TestQuietAndDebug",
		"detach": "it needs hosts that work: TestSettingSetWaitsForItsHosts",
		"help":   "cobra handles it", "yes": "it answers a question, if there is one",
		"setting set --json":    "1 is JSON without it, too",
		"session play --speed":  "it needs a recording and a terminal",
		"login --org":           "it is stored in the context",
		"app show --contents":   "it applies to JSON, and the default is YAML",
		"host inspect --output": "it applies to the state of a resource",
		"login --code":          "it is sent in a header",
		"apply --force":         "it needs a site: TestBrokenTemplateOfASiteStopsAtTheCanaryUntilItIsCorrected",
		"init --org":            "it is written to a file: TestNewSiteAndExampleApplyAsTheyAre",
		"full":                  responses, "summary": responses, "wait-offline": responses,
		"inventory run --timeout":  responses,
		"inventory runs --timeout": responses,
		"inventory runs --output":  responses,
	}
}

// flagProbe runs command lines with a server that accepts everything, and returns all that can be observed of them.
type flagProbe struct {
	t    *testing.T
	root *cobra.Command

	mu       sync.Mutex
	requests []string
	usual    []string // requests of the line without the flag
	stop     context.CancelFunc
}

// ServeHTTP records a request without the parameters that its route does not have. It ends the command at the first
// unusual one.
func (p *flagProbe) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	route, _, _ := api.FindRoute(r.Method,
		strings.FieldsFunc(strings.TrimPrefix(r.URL.Path, "/api"), func(c rune) bool { return c == '/' }))
	query := r.URL.Query()
	params := route.Params()
	maps.DeleteFunc(query, func(name string, _ []string) bool {
		return !slices.ContainsFunc(params, func(p spec.Param) bool { return p.Name == name })
	})
	if route.Body.Media != "" { // the boundary of a form is random
		body = nil
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	p.requests = append(p.requests, fmt.Sprintf("%s %s?%s %s", r.Method, r.URL.Path, query.Encode(), body))
	if n := len(p.requests); n > 20 || (p.usual != nil && (n > len(p.usual) || p.usual[n-1] != p.requests[n-1])) {
		p.stop()
	}

	if r.Method != http.MethodGet {
		w.Header().Set(spec.HeaderRollout, "r")
	}

	_, _ = io.WriteString(w, `{"count":0,"items":[],"name":"x","token":"t","line":"l","state":"READY"}`)
}

// run returns the requests and the output of a command line.
func (p *flagProbe) run(cmd *cobra.Command, usual []string, args ...string) (requests []string, output string) {
	ctx, cancel := context.WithCancel(p.t.Context())
	defer cancel()

	p.mu.Lock()
	p.requests = []string{}
	p.usual = usual
	p.stop = cancel
	p.mu.Unlock()
	var out strings.Builder
	p.root.SetArgs(args)
	p.root.SetIn(strings.NewReader("123456\n"))
	p.root.SetOut(&out)
	p.root.SetErr(&out)
	cmd.SetContext(ctx)
	err := p.root.Execute()
	cmd.Flags().VisitAll(resetFlag) // building all commands again would take a minute
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.requests, fmt.Sprint(out.String(), err)
}

func resetFlag(f *pflag.Flag) {
	if !f.Changed {
		return
	}

	f.Changed = false
	value := f.Value
	if w, ok := value.(*watchedValue); ok {
		value = w.Value
		f.Value = &watchedValue{Value: w.Value}
	}

	switch v := value.(type) {
	case pflag.SliceValue:
		_ = v.Replace(nil)
		f.Value = value
	case *queryValue:
		*v = ""
	default:
		_ = v.Set(f.DefValue)
		if f.NoOptDefVal != "" {
			f.Value = value
		}
	}
}

// probeLines returns the lines of commandLines, and one for each other client command.
func probeLines(root *cobra.Command, file string) (lines [][]string) {
	covered := map[*cobra.Command]bool{}
	for _, line := range slices.Compact(slices.Sorted(maps.Values(commandLines(file)))) {
		args := strings.Fields(strings.TrimPrefix(line, "muster "))
		args, _ = suggest.Normalize(root, args)
		if cmd, rest, err := root.Find(args); err == nil && cmd.Runnable() && cmd != root &&
			(len(rest) == 0 || !cmd.HasSubCommands() || rest[0][0] == '-') {
			covered[cmd] = true
			lines = append(lines, args)
		}
	}

	for queue := slices.Clone(root.Commands()); len(queue) > 0; queue = queue[1:] {
		cmd := queue[0]
		queue = append(queue, cmd.Commands()...)
		if covered[cmd] || cmd.ValidArgsFunction == nil || cmd.Name() == "help" {
			continue
		}

		required, _, _ := strings.Cut(cmd.Use, "[")
		args := strings.Fields(cmd.CommandPath())[1:]
		for _, word := range syntax.Arguments(required) {
			args = append(args, map[string]string{"HOST": "e/h", "LABEL...": "a=b", "HOST...": "e/h", "FILE": file,
				"DIR": file + ".d"}[word])
			if args[len(args)-1] == "" {
				args[len(args)-1] = "x"
			}
		}

		if cmd.Name() == "init" || cmd.CommandPath() == "muster export" { // they would write into the source
			args = append(args, file+".site")
		}

		if cmd.Flag("detach") != nil {
			args = append(args, "--detach")
		}

		lines = append(lines, args)
	}

	return lines
}

// sampleValues returns two values for a flag that differ from its default.
func sampleValues(f *pflag.Flag) (a, b string) {
	switch {
	case f.Value.Type() == "bool":
		return fmt.Sprint(f.DefValue != "true"), ""
	case strings.Contains(f.Value.Type(), "int"), f.Value.Type() == "float64":
		return "7", "8"
	case f.Value.Type() == "duration":
		return "7s", "8s"
	case f.Name == "output":
		return "yaml", "json"
	}

	return "a=1", "b=2"
}

// TestEveryFlagHasAnEffect gives each flag to each command. The requests or the output must differ from those without
// it, so a warning or an error counts, too. The same applies to an empty value, and for the first of two values.
func TestEveryFlagHasAnEffect(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: it runs every command with every flag")
	}

	t.Parallel()
	p := &flagProbe{t: t}
	server := httptest.NewServer(p)
	t.Cleanup(server.Close)
	sh := &shell{t: t, dir: t.TempDir()}
	sh.env = map[string]string{
		"MUSTER_SERVER":        server.URL + "/api",
		"MUSTER_USER":          "u",
		"MUSTER_PASSWORD_FILE": sh.file("pw", "x"),
		"XDG_CONFIG_HOME":      sh.dir,
		"MUSTER_ORG":           "o",
		"EDITOR":               "echo 'description: y' >>",
	}

	p.root = Root("dev", func(k string) string { return sh.env[k] })
	exempt := flagsThatNeedData()
	refusal := regexp.MustCompile(`more than once|not both|cannot be combined|requires --| needs [A-Z]|does not take the argument`)
	seen := map[string]bool{}
	tried := 0
	for _, line := range probeLines(p.root, sh.file("file", "{}\n")) {
		cmd, _, _ := p.root.Find(line)
		usual, output := p.run(cmd, nil, line...)
		path := strings.TrimPrefix(cmd.CommandPath(), "muster ")
		failed := !strings.HasSuffix(output, "<nil>")
		if failed {
			t.Logf("muster %s fails, so only empty and repeated values are judged", strings.Join(line, " "))
		}

		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			name := "--" + f.Name
			key := path + " --" + f.Name
			isOnLine := slices.Contains(line, name) || slices.Contains(line, name+"=") || slices.Contains(line, "-"+f.Shorthand)
			if exempt[f.Name]+exempt[key] != "" || isOnLine || (seen[key] && f.Value.Type() != "bool") {
				return
			}

			a, b := sampleValues(f)
			differs := func(usual []string, output string, flags ...string) bool {
				tried++
				requests, got := p.run(cmd, usual, slices.Concat(line, flags)...)
				return !slices.Equal(requests, usual) || got != output
			}

			if !differs(usual, output, name+"="+a) && !failed {
				t.Errorf("muster %s: %s=%s has no effect: use it, refuse it, or give the reason in flagsThatNeedData",
					strings.Join(line, " "), name, a)
			}

			if _, removes := f.Annotations[flagMayBeEmpty]; seen[key] || b == "" || (failed && removes) || f.Hidden {
				return
			}

			seen[key] = true
			if !differs(usual, output, name+"=") {
				t.Errorf("muster %s: an empty %s is ignored", strings.Join(line, " "), name)
			}

			_, got := p.run(cmd, usual, slices.Concat(line, []string{name + "=" + a, name + "=" + b})...)
			if !refusal.MatchString(got) && !isRepeatable(unwatched(f)) {
				t.Errorf("muster %s: the first of two values of %s is dropped", strings.Join(line, " "), name)
			}
		})
	}

	t.Logf("%d command lines", tried)
}

func unwatched(f *pflag.Flag) pflag.Value {
	if w, ok := f.Value.(*watchedValue); ok {
		return w.Value
	}

	return f.Value
}
