//go:build lab

package web

import (
	"os"
	"strings"
	"testing"
)

// runScript calls the function in a file of testdata, which returns its failures.
func runScript(t *testing.T, p *Page, file string) {
	source, err := os.ReadFile("testdata/" + file)
	must(t, err)
	const load = `(name) => import(new URL(name + ".js", location.origin + document.body.dataset.main))`
	if failures := p.Eval("(" + strings.TrimRight(string(source), ";\n") + ")(" + load + ")"); failures != "" {
		t.Error(failures)
	}
}

func TestModules(t *testing.T) {
	t.Parallel()
	p := lab.Organization(t, "Modules").Browser()
	p.Go("/")
	p.See("Sign in")
	t.Run("pure functions", func(t *testing.T) { runScript(t, p, "functions.js") })
	t.Run("live store ends equal to a fresh read", func(t *testing.T) { runScript(t, p, "store.js") })
}

func TestWriteWhoseAnswerIsLostIsDoneOnce(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Lost answer"), "web1")
	before := m.lastChanges()
	p := m.Open("{O}/hosts/Production/web1")
	p.Eval(`((plain, losses) => (window.fetch = async (url, options) => {
		const answer = await plain(url, options);
		return options.method === "POST" && !url.includes("dry_run") && losses.length > 0 ? losses.pop()() : answer;
	}))(fetch, [() => new Response("", { status: 504 }), () => Promise.reject(new TypeError("connection lost"))]).name`)

	p.Click("Reapply configuration")
	submit(p)
	m.waitHosts("state:in-sync", 1)
	checkOneMoreChange(m.Server, before, []string{"web1"})
}
