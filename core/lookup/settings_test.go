package lookup_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestSecretsAreShownAsAsked(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	o := w.Owner(model.LevelOrganization, w.Org)
	w.Set(o, model.Setting{Key: "pass", Value: coretest.Value(`"s3cret"`)}) // secret by the parameter's schema
	w.Set(o, model.Setting{Key: "own", Value: coretest.Value(`"s3cret"`), Schema: coretest.Value(`{"secret":true}`)})
	w.Set(o, model.Setting{Key: "plain", Value: coretest.Value("1")})
	count := func(show lookup.Show) int { return len(lookup.Settings(w.DB.Local(), o, show)) }
	a := count(lookup.Show{})
	b := count(lookup.Show{SecretOnly: true})
	c := count(lookup.Show{NoSecret: true})
	d := count(lookup.Show{Key: "own"})
	if a != 3 || b != 2 || c != 1 || d != 1 {
		t.Errorf("counts %d %d %d %d", a, b, c, d)
	}

	for _, s := range lookup.Settings(w.DB.Local(), o, lookup.Show{Obfuscate: true}) {
		if strings.Contains(string(s.Value), "s3cret") {
			t.Errorf("%s is shown", s.Key)
		}
	}

	if _, err := lookup.GetSetting(w.DB.Local(), o, "pass",
		lookup.Show{NoSecret: true}); model.CodeOf(err) != model.NotFound {
		t.Errorf("a secret setting was shown: %v", err)
	}
}

func TestTree(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	w.Host("h1", "web")
	o := w.Owner(model.LevelOrganization, w.Org)
	w.Set(o, model.Setting{Key: "port", Value: coretest.Value("1")})
	tree, err := lookup.Tree(w.DB.Local(), w.Org, lookup.Show{}, func(string, string) bool { return true })
	if err != nil || len(tree.Settings) != 1 || tree.Environments[0].Hosts[0].Applications[0].Application != "web" {
		t.Errorf("tree %+v %v", tree, err)
	}
}

func TestDriverSecretsNeedNoParameter(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	const key = "libvirt.sshKey"
	host := w.Owner(model.LevelHost, w.Host("h"))
	w.Set(host, model.Setting{Key: key, Value: coretest.Value(`"private"`), Schema: coretest.Value(`{"secret": false}`)})
	w.Do(func(tx *state.Tx) error {
		one, err := lookup.GetSetting(tx, host, key, lookup.Show{Obfuscate: true})
		public := lookup.Settings(tx, host, lookup.Show{NoSecret: true})
		if string(one.Value) != lookup.Mask || len(public) > 0 || !lookup.SecretParameters(tx, w.Org)[key].Whole() {
			t.Errorf("the key is not secret: %s, %v", one.Value, public)
		}

		return err
	})

	app := w.App(`{"name": "a", "parameters": [{"name": "Key", "key": "libvirt.sshKey"}]}`)
	w.Refused(model.Invalid, "is a private key", func(tx *state.Tx) error {
		_, err := orchestrate.UpdateParameter(tx, w.Org, app, "Key", []byte(`{"value": "private"}`))
		return err
	})
}

func TestSecretParameterMasksItsKeyWhereItMayApply(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(`{"name": "a", "parameters": [{"name": "Pass", "key": "pass"}]}`)
	w.App(coretest.WebApp) // its parameter pass is secret
	host := w.Host("h1", "a", "web")
	for owner, want := range map[model.Owner]string{
		w.Owner(model.LevelHost, host): lookup.Mask,
		w.Context(host, "web"):         lookup.Mask,
		w.Context(host, "a"):           `"word"`,
	} {
		w.Set(owner, coretest.PlainSetting("pass", `"word"`))
		got, err := lookup.GetSetting(w.DB.Local(), owner, "pass", lookup.Show{Obfuscate: true})
		if err != nil || string(got.Value) != want {
			t.Errorf("%s shows %s (%v), want %s", lookup.OwnerPath(w.DB.Local(), owner), got.Value, err, want)
		}
	}
}
