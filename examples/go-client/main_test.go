package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startSite starts a node and the agent of host web1, whose application writes the setting greeting to a file. It
// returns the path of that file.
func startSite(t *testing.T) (s *site.Site, file string) {
	ctx := t.Context()
	root := t.TempDir()
	s, err := site.StartChecked(t, site.Config{Bin: testenv.Programs(t), Dir: t.TempDir(), Nodes: 1})
	check(t, err)
	t.Cleanup(func() { check(t, s.Stop()) })
	c, err := s.Client(0)
	check(t, err)
	_, err = c.CreateOrganization(ctx, model.Organization{Name: s.Org})
	check(t, err)
	_, err = c.CreateEnvironment(ctx, s.Org, model.Environment{
		Name:     s.Env,
		Settings: []model.Setting{{Key: "name", Value: model.ToJSON("world")}},
	})

	check(t, err)
	token, err := s.EnrollToken(ctx, 1)
	check(t, err)
	_, err = s.StartAgent(site.AgentConfig{Host: "web1", TokenFile: token, Root: root})
	check(t, err)
	poll.Until(t, "the enrollment of web1", func() bool {
		_, err := c.GetMachine(ctx, s.Org, s.Env, "web1")
		return err == nil
	})

	_, err = c.CreateApplication(ctx, s.Org, model.Application{
		Name:  "motd",
		Files: []model.File{{Name: "motd", Path: "/motd"}},
		Parameters: []model.Parameter{
			{Name: "greeting", Key: "greeting", Value: model.ToJSON("Hi")},
			{Name: "name", Key: "name", Value: model.ToJSON("nobody")},
		},
		Handlers: []model.Handler{{
			On: []string{"greeting"},
			Do: []model.Action{{Action: "update", Resource: "file://motd"}},
		}},
	})

	check(t, err)
	check(t, c.UploadApplicationFile(ctx, s.Org, "motd", "motd", []byte("${greeting}, ${name}\n")))
	_, err = c.InstallApplication(ctx, s.Org, s.Env, "web1", model.ApplicationContext{Application: "motd"})
	check(t, err)
	return s, filepath.Join(root, "motd")
}

func TestSettingIsOnTheMachineWhenTheProgramEnds(t *testing.T) {
	s, file := startSite(t)
	env := map[string]string{
		"MUSTER_SERVER":        s.Nodes[0].API(),
		"MUSTER_USER":          "admin",
		"MUSTER_PASSWORD_FILE": s.AdminPasswordFile(),
	}

	for _, greeting := range []string{"Hello", "Goodbye"} { // the setting is created, then replaced
		var out strings.Builder
		check(t, run(t.Context(), []string{s.Org, s.Env, "greeting", greeting},
			func(name string) string { return env[name] }, &out))
		if want := "web1 [motd]\nhosts changed: 1\n"; out.String() != want {
			t.Errorf("the program printed %q, want %q", out.String(), want)
		}

		if got, err := os.ReadFile(file); err != nil || string(got) != greeting+", world\n" {
			t.Errorf("after %s the file is %q, %v", greeting, got, err)
		}
	}
}
