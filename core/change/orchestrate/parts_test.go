package orchestrate_test

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestParameters(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.WebApp)
	h := w.Host("h1", "web")
	w.Do(func(tx *state.Tx) error {
		p, err := orchestrate.CreateParameter(tx, w.Org, appID, model.Parameter{
			UUID:    "theirs",
			Version: 9,
			Name:    "Mail Host",
			Key:     "mail",
			Value:   coretest.Value(`"m"`),
		})

		if p.Version != 1 || p.UUID == "theirs" || p.UUID == "" {
			t.Errorf("got %+v", p)
		}

		return err
	})

	if p, err := document.Parameter(w.DB.Local(), w.Org, appID, "Mail Host", lookup.Show{}); err != nil ||
		p.Key != "mail" {
		t.Errorf("by name: %+v %v", p, err)
	}

	if _, err := document.Parameter(w.DB.Local(), w.Org, appID, "mail",
		lookup.Show{}); model.CodeOf(err) != model.NotFound {
		t.Errorf("by key: %v", err)
	}

	w.Refused(model.Conflict, "already", func(tx *state.Tx) error {
		_, err := orchestrate.CreateParameter(tx, w.Org, appID, model.Parameter{Name: "Mail Host", Key: "m2"})
		return err
	})

	w.Refused(model.Invalid, `parameter key "mail" is given twice`, func(tx *state.Tx) error {
		_, err := orchestrate.CreateParameter(tx, w.Org, appID, model.Parameter{Name: "Other", Key: "mail"})
		return err
	})

	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateParameter(tx, w.Org, appID, "Mail Host", []byte(`{"name":"Mail"}`))
		return err
	})

	list, err := document.Parameters(w.DB.Local(), w.Org, appID, lookup.Show{})
	if err != nil || len(list) != 3 || list[2].Name != "Mail" || string(list[2].Value) != `"m"` || list[2].Version != 2 {
		t.Errorf("list %+v %v", list, err)
	}

	all, err := resolve.ForApplication(w.DB.Local(), w.Org, h, appID)
	if err != nil || len(all) != 2 || all[0].Key != "mail" || all[1].Key != "port" {
		t.Errorf("resolved %+v %v", all, err)
	}

	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteParameter(tx, w.Org, appID, "Mail") })
	w.Refused(model.NotFound, `no parameter "Mail"`, func(tx *state.Tx) error {
		return orchestrate.DeleteParameter(tx, w.Org, appID, "Mail")
	})
	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteParameter(tx, w.Org, appID, "Port") })
	if n := len(w.Open(h)); n != 1 {
		t.Errorf("%d changes after the default went", n)
	}
}

func TestTemplateThatIsNotUTF8IsRefused(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.WebApp)
	h := w.Host("h1", "web")
	for content, at := range map[string]string{
		"# \xfcber\n${a}\n":            "line 1, column 3 (byte 3): 0xFC is not UTF-8",
		"ä${a}\nü \xc3":                "line 2, column 3 (byte 11): 0xC3 is not UTF-8",
		"<#if a>\xe9</#if>":            "line 1, column 8 (byte 8): 0xE9",
		"\xff\xfe$\x00{\x00a\x00}\x00": "line 1, column 1 (byte 1): 0xFF",
	} {
		w.Refused(model.Invalid, at, func(tx *state.Tx) error {
			return orchestrate.PutFileContent(tx, w.Org, appID, "conf", []byte(content))
		})
	}

	w.Content(appID, "conf", "# \xfcber\n") // not UTF-8, but no template either
	if got := w.Rendered(h, "web", "conf"); got != "# \xfcber\n" {
		t.Errorf("a string in Latin-1 is given as %q", got)
	}
}

func TestFilesAndPicture(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.WebApp)
	list, err := document.Files(w.DB.Local(), w.Org, appID)
	if err != nil || len(list) != 1 || list[0].Version != 1 || list[0].UUID == "" {
		t.Errorf("files %+v %v", list, err)
	}

	one, err := document.File(w.DB.Local(), w.Org, appID, "conf")
	if err != nil || one.UUID != list[0].UUID {
		t.Errorf("file %+v %v", one, err)
	}

	w.Content(appID, "conf", "\x00\xff<#if") // no text: taken and given as it is
	h := w.Host("h1", "web")
	if got := w.Rendered(h, "web", "conf"); got != "\x00\xff<#if" {
		t.Errorf("rendered %q", got)
	}

	w.Content(appID, "conf", "##port## ${port}")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateFile(tx, w.Org, appID, "conf",
			[]byte(`{"template":{"name":"conf","delimiter":{"start":"##","end":"##"}}}`))
		return err
	})

	if got := w.Rendered(h, "web", "conf"); got != "80 ${port}" {
		t.Errorf("with other marks %q", got)
	}

	if _, err := orchestrate.Thumb(w.DB.Local(), w.Org, appID); model.CodeOf(err) != model.NotFound {
		t.Errorf("no picture yet: %v", err)
	}

	w.Do(func(tx *state.Tx) error { return orchestrate.PutThumb(tx, w.Org, appID, []byte("png")) })
	if got, err := orchestrate.Thumb(w.DB.Local(), w.Org, appID); err != nil || string(got) != "png" {
		t.Errorf("picture %q %v", got, err)
	}
}

func TestReferencesFollowRenames(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.WebApp)
	h1 := w.Host("h1", "web")
	h2 := w.Host("h2", "web")
	w.Set(w.Context(h2, "web"), model.Setting{Key: "port", Value: coretest.Value("1234")})
	w.Set(w.Owner(model.LevelHost, h1), model.Setting{
		Key:  "port",
		Link: "organizations/Demo/environments/Default/hosts/h2/applications/web/settings/port",
	})

	check := func(app string) {
		t.Helper()
		o, err := resolve.Origin(w.DB.Local(), w.Org, h1, app, "port")
		if err != nil || string(o.Value) != "1234" {
			t.Errorf("got %s %v", o.Value, err)
		}
	}

	check("web")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateEnvironment(tx, w.Org, w.Env, []byte(`{"name":"Prod","description":"d"}`))
		return err
	})

	check("web")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateApplication(tx, w.Org, appID, []byte(`{"name":"www"}`), delivery.Trigger{})
		return err
	})

	check("www")
	s, err := lookup.GetSetting(w.DB.Local(), w.Owner(model.LevelHost, h1), "port", lookup.Show{})
	if err != nil || s.Link != "organizations/Demo/environments/Prod/hosts/h2/applications/www/settings/port" {
		t.Errorf("link %q %v", s.Link, err)
	}

	host, err := lookup.ByID[model.HostRow](w.DB.Local(), w.Org, h1)
	if err != nil {
		t.Fatal(err)
	}

	if doc := document.Host(w.DB.Local(), host, lookup.Show{}); doc.Environment != "Prod" || doc.Applications[0] != "www" {
		t.Errorf("host %+v", doc)
	}

	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.CreateEnvironment(tx, w.Org, model.Environment{Name: "Test"})
		return err
	})

	w.Refused(model.Conflict, "already", func(tx *state.Tx) error {
		_, err := orchestrate.UpdateEnvironment(tx, w.Org, w.Env, []byte(`{"name":"Test"}`))
		return err
	})

	w.Refused(model.Invalid, "cannot be part of a URL", func(tx *state.Tx) error {
		_, err := orchestrate.UpdateEnvironment(tx, w.Org, w.Env, []byte(`{"name":"a/b"}`))
		return err
	})
}

func TestUpdateSettingKeepsWhatIsAbsent(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	o := w.Owner(model.LevelOrganization, w.Org)
	w.Set(o, model.Setting{Key: "k", Value: coretest.Value("1"), Schema: coretest.Value(`{"secret":true}`)})
	w.Do(func(tx *state.Tx) error {
		s, err := orchestrate.UpdateSetting(tx, o, "k",
			[]byte(`{"link":"organizations/Demo/settings/other"}`), delivery.Trigger{})
		if s.Version != 2 || string(s.Value) != "1" || s.Link == "" || string(s.Schema) != `{"secret":true}` {
			t.Errorf("got %+v", s)
		}

		return err
	})

	w.Do(func(tx *state.Tx) error {
		s, err := orchestrate.UpdateSetting(tx, o, "k", []byte(`{"value":null}`), delivery.Trigger{})
		if string(s.Value) != "null" {
			t.Errorf("a null that was sent became %s", s.Value)
		}

		return err
	})
}

// Another request commits between an operation and its commit; the operation runs again with the new state.
func TestConcurrentCommits(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.WebApp)
	h := w.Host("h1")
	newHost := func(tx *state.Tx) error {
		_, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: "x"})
		return err
	}

	for _, c := range []struct {
		name          string
		first, second func(tx *state.Tx) error
		want          model.Code
	}{
		{"two hosts of one name", newHost, newHost, model.Conflict},
		{"deleted while installed", func(tx *state.Tx) error {
			_, err := orchestrate.InstallApplication(tx, w.Org, h, model.ApplicationContext{Application: "web"})
			return err
		}, func(tx *state.Tx) error { return orchestrate.DeleteApplication(tx, w.Org, appID) }, model.Conflict},
		{"a setting for a host that goes", func(tx *state.Tx) error {
			if err := delivery.DeleteMachine(tx, w.Org, h); err != nil {
				return err
			}

			return orchestrate.DeleteHost(tx, w.Org, h)
		}, func(tx *state.Tx) error {
			_, err := orchestrate.CreateSetting(tx, w.Owner(model.LevelHost, h), model.Setting{Key: "k"}, delivery.Trigger{})
			return err
		}, model.NotFound},
	} {
		t.Run(c.name, func(t *testing.T) {
			runs := 0
			err := w.Try(func(tx *state.Tx) error {
				err := c.second(tx)
				runs++
				if runs == 1 {
					if err != nil {
						t.Fatalf("alone it must succeed: %v", err)
					}

					if err := w.DB.Update(context.Background(), c.first); err != nil {
						t.Fatal(err)
					}
				}

				return err
			})
			if model.CodeOf(err) != c.want || runs < 2 {
				t.Errorf("got %v after %d runs, want %s", err, runs, c.want)
			}
		})
	}
}

func TestChangeNumbersOfConcurrentCommits(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.FullApp)
	h := w.Host("h1", "full")
	set := func(key string) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			_, err := orchestrate.CreateSetting(tx, w.Owner(model.LevelHost, h),
				model.Setting{Key: key, Value: coretest.Value("1")}, delivery.Trigger{Handlers: true})
			return err
		}
	}

	// race commits the winner after the loser has planned its change, but before the loser commits.
	race := func(loser, winner coretest.Write) []*model.Change {
		first := true
		w.Do(func(tx *state.Tx) error {
			w.Must(loser(tx))
			err := delivery.Deliver(tx)
			if first && err == nil {
				first = false
				err = w.DB.Update(context.Background(), winner)
			}

			return err
		})

		defer w.Finish(h)
		return w.Open(h)
	}

	open := race(set("x"), set("y"))
	if len(open) != 1 || open[0].OrderNum != 1 || !strings.Contains(open[0].Description, "x, y changed") {
		t.Errorf("two settings give the changes %s", model.ToJSON(open))
	}

	open = race(w.PutSetting(w.Owner(model.LevelHost, h), "x", "2"), func(tx *state.Tx) error {
		return coretest.Err(orchestrate.RunServiceAction(tx, w.Org, h, "full", "on", "restart"))
	})
	if len(open) != 2 || open[0].OrderNum != 2 || open[1].OrderNum != 3 ||
		!strings.Contains(open[1].Description, "x changed") {
		t.Errorf("a setting and an action give the changes %s", model.ToJSON(open))
	}
}

// TestLargeFiles installs files, rendered and not, that do not fit one commit.
func TestLargeFiles(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.HandlersOf(""))
	h := w.Host("h1")
	junk := make([]byte, 300<<10)
	if _, err := rand.Read(junk); err != nil {
		t.Fatal(err)
	}

	put := func(file string, content []byte) {
		t.Helper()
		w.Do(func(tx *state.Tx) error { return orchestrate.PutFileContent(tx, w.Org, appID, file, content) })
	}

	install := func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.Org, h, model.ApplicationContext{Application: "app"})
		return err
	}

	put("a", append([]byte{0}, junk...))
	put("b", []byte(base64.StdEncoding.EncodeToString(junk)+"${_host.name}"))
	w.Do(install)
	for i, want := range []int{len(junk) + 1, len(junk)/3*4 + 2} {
		if got, ok := state.Content(w.DB.Local(), w.Org, w.Change(h).Tasks[i].Content); !ok || len(got) != want {
			t.Errorf("large file %d has %d bytes, want %d", i, len(got), want)
		}
	}
}
