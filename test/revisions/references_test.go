package revisions

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

func reference(key string) object { return object{model.ReferenceField: key} }

func setValue(owner, key string, value any) request {
	return putSetting(owner, object{"key": key, "value": value})
}

func generateSetting(owner, key string) request {
	return putSetting(owner, object{"key": key, "generate": 32})
}

func setPriority(role string, priority int) request {
	return request{"PUT", rolePath(role), object{"priority": priority}}
}

func (s *shop) explain(owner, key string) model.Explanation {
	s.t.Helper()
	return get[model.Explanation](s.cluster, owner+"/settings/"+key+"/explain")
}

// expectWarning sends a request, and checks that one of its warnings contains a string.
func (s *shop) expectWarning(r request, want string) {
	s.t.Helper()
	got := s.try(r)
	if warnings := strings.Join(got.header.Values(spec.HeaderWarning), "\n"); !strings.Contains(warnings, want) {
		s.t.Fatalf("%s %s: got %d with the warnings %q, want %q", r.method, r.path, got.status, warnings, want)
	}

	s.settle()
}

// newDatabaseShop returns a shop whose application store, on the hosts of the role web, shares a password with the
// application db on the returned host. Each environment generates its own.
func newDatabaseShop(t *testing.T) (*shop, *machine) {
	t.Helper()
	s := newShop(t)
	secretParameter := func(key string) object { return object{"key": key, "schema": object{"secret": true}} }
	s.do(site(slices.Concat(
		readingApplication("db", "D ${passwords.store}", secretParameter("passwords")),
		readingApplication("store", "S ${password}", secretParameter("password")),
		[]request{
			createRole("db", "label.tier:db", "db"), updateRole("web", webSelector, "web", "store"),
			setValue(rolePath("db"), "passwords", object{"store": reference("db_password")}),
			setValue(rolePath("web"), "store:password", reference("db_password")),
			generateSetting(prod, "db_password"), generateSetting(staging, "db_password"),
		})...))
	return s, s.addHost("Prod", "db1", "db")
}

func TestApplicationsShareAPasswordThatOneRequestRotates(t *testing.T) {
	s, db := newDatabaseShop(t)
	password := func() string {
		t.Helper()
		value := strings.TrimPrefix(db.files[fileOf("db")], "D ")
		if len(value) != 32 || strings.Contains(s.s1.files[fileOf("store")], value) {
			t.Fatalf("the password of Prod is %q, and Staging has %q", value, s.s1.files[fileOf("store")])
		}

		s.expectFile("store", "S "+value, s.p1, s.p2, s.p3)
		return value
	}

	old := password()
	s.forget()
	rotate := generateSetting(prod, "db_password")
	plan := s.try(rotate.with("dry_run=true&obfuscate=true")).body
	if !strings.Contains(plan, fileOf("store")) || !strings.Contains(plan, fileOf("db")) {
		t.Errorf("the plan lacks a file: %s", plan)
	}

	id := s.do(rotate.with("batch=2"))
	current := password()
	if hosts := s.rolloutHosts(id); current == old || len(hosts) != 4 {
		t.Errorf("the rollout has the hosts %+v, and the password was %q and is %q", hosts, old, current)
	}

	s.expectUntouched(s.s1)
	shown := plan
	for _, path := range []string{
		org + "/audit/", rolloutPath(id), db.path() + "/changes/", rolePath("db"), installation(db, "db") + "/explanations/",
		installation(s.p1, "store") + "/explanations/", fmt.Sprint(org, "/revisions/", s.newestRevision()),
	} {
		got := s.try(request{"GET", path + "?obfuscate=true", nil})
		if !got.isSuccess() {
			t.Fatalf("GET %s: %d %s", path, got.status, got.body)
		}

		shown += got.body
	}

	if strings.Contains(shown, old) || strings.Contains(shown, current) {
		t.Errorf("a password is shown: %s", shown)
	}

	way := s.explain(installation(db, "db"), "passwords").Way
	if !slices.Equal(way, []string{prod[1:] + "/settings/db_password"}) {
		t.Errorf("the reference leads to %q", way)
	}
}

func (s *shop) newestRevision() int {
	return list[model.Revision](s.cluster, org+"/revisions/")[0].Number
}

func TestSecretInsideAListHidesOnlyItself(t *testing.T) {
	s := newShop(t)
	app := application("accounts")
	app["files"] = []object{{"name": "conf", "each": "${users}", "path": "/etc/${item.name}", "content": "${item.password}"}}
	delete(app, "handlers")
	delete(app, "resources")
	s.do(site(createApplication(app), setSecret(prod, "ann_password", apiToken),
		setValue(prod, "users", []object{{"name": "ann", "password": reference("ann_password")}})))
	s.do(install(s.p1, "accounts"))
	s.expectFile("ann", apiToken, s.p1)

	s.addUser("rita", model.GroupReadonly)
	for _, path := range []string{
		"/settings/users/explain", "/applications/accounts/settings/users/explain", "/applications/accounts/origin-settings/users",
	} {
		s.expectHidden("rita", request{"GET", s.p1.path() + path, nil}, apiToken)
	}

	defer s.as("rita")()
	if got := string(s.explain(s.p1.path(), "users").Value); got != `[{"name":"ann","password":"********"}]` {
		t.Errorf("the value is %s", got)
	}
}

func TestReferenceObeysTheScopeOfItsSecret(t *testing.T) {
	s, _ := newDatabaseShop(t)
	s.do(setSecret(org, "stripe_key", stripeKey))
	s.do(promoteFrom(prod, "Staging"))
	s.addDana()
	s.forget()

	// The role belongs to the organization, but the secret belongs to Staging, so Staging's deployer needs nobody else.
	old := s.s1.files[fileOf("store")]
	s.doAs("dana", generateSetting(staging, "db_password"))
	if s.s1.files[fileOf("store")] == old || len(s.s1.failed) > 0 {
		t.Fatalf("the password of Staging has not changed: s1 ran %q", s.s1.events)
	}

	s.expectUntouched(s.p1)
	s.expectRefusal("dana", setValue(staging, "v", reference("stripe_key")), http.StatusForbidden, notShared)
	s.doAs("dana", setValue(rolePath("web"), "v", reference("stripe_key")))
	s.expectFailureForSharing(s.s1)
	s.expectNever(stripeKey, s.s1)
	s.expectHidden("dana", request{"GET", installation(s.s1, "web") + "/settings/v/explain", nil}, stripeKey)

	s.do(setValue(staging, "w", reference("stripe_key")))
	s.expectShares(model.Share{Setting: "settings/stripe_key", With: "Staging"})
}

func TestBrokenReferencesAreRefused(t *testing.T) {
	s, _ := newDatabaseShop(t)
	s.do(site(set(org, "a", "1"), setValue(org, "b", reference("a")), setValue(prod, "c", reference("a"))))
	s.write("POST", org+"/platforms/", object{"name": "cloud", "driver": object{"className": "x.CloudDriver"}})

	// Each level doubles the size.
	doubling := []request{set(org, "k0", "x")}
	nested := []request{set(org, "k0", "x")}
	for i := range 40 {
		key := fmt.Sprint("k", i+1)
		inner := reference(fmt.Sprint("k", i))
		nested = append(nested, setValue(org, key, inner))
		if i < 4 {
			doubling = append(doubling, setValue(org, key, slices.Repeat([]object{inner}, 100)))
		}
	}

	for message, r := range map[string]request{
		"not set anywhere":        setValue(rolePath("web"), "v", []any{reference("typo")}),
		"its own key":             setValue(rolePath("web"), "web:v", reference("v")),
		"a -> b -> a":             setValue(staging, "a", reference("b")),
		"a -> c -> a":             setValue(rolePath("web"), "a", reference("c")),
		"expand to too much":      site(doubling...),
		"levels deep":             site(nested...),
		"malformed":               setValue(org, "v", object{model.ReferenceField: 1}),
		"cannot read references":  setValue(org+"/platforms/cloud", "zone", reference("a")),
		"contains a reference":    linkSetting(org, "v", org+"/settings/b"),
		"an existing application": set(rolePath("web"), "typo:v", "1"),
	} {
		if got := s.try(r); got.status != http.StatusBadRequest || !strings.Contains(got.message(), message) {
			t.Errorf("got %d %.300s, want 400 with %q", got.status, got.body, message)
		}
	}

	s.expectConflict(unset(prod, "db_password"), "still in use")
	s.expectWarning(set(rolePath("web"), "x", "${db_password}"), "!ref db_password")
}

func TestReferenceWithoutAValueFailsDespiteAFallback(t *testing.T) {
	s := newShop(t)
	s.do(site(set(prod, "only_prod", "P"), setValue(org, "u", reference("only_prod")), setTemplate("web", `${u!"none"}`)))
	s.expectFile("web", "P", s.p1)
	s.expectFile("web", "T1 v1 w1", s.s1)
	if len(s.s1.failed) == 0 || !strings.Contains(s.s1.failed[0].Fail, `refers to "only_prod"`) {
		t.Fatalf("s1 failed in %+v", s.s1.failed)
	}

	s.do(set(staging, "only_prod", "S"))
	s.expectFile("web", "S", s.s1)
}

func TestEachApplicationGeneratesItsOwnSecretUntilOneIsSet(t *testing.T) {
	s := newShop(t)
	generating := object{"key": "password", "generate": 16}
	s.do(site(slices.Concat(readingApplication("a", "${password}", generating),
		readingApplication("b", "${password}", generating))...))
	s.expectWarning(createRole("both", "env:Staging", "a", "b"), "a and b both declare")
	a := s.s1.files[fileOf("a")]
	b := s.s1.files[fileOf("b")]
	if len(a) != 16 || len(b) != 16 || a == b {
		t.Fatalf("the secrets are %q and %q", a, b)
	}

	s.do(set(org, "password", "chosen"))
	s.expectFile("a", "chosen", s.s1)
	s.expectFile("b", "chosen", s.s1)

	// The secret follows the application, and not its name.
	s.do(request{"PUT", org + "/applications/a", object{"name": "renamed"}})
	s.do(request{"PUT", org + "/applications/b", object{"name": "a"}})
	s.do(unset(org, "password"))
	s.expectFile("a", a, s.s1)
	s.expectFile("b", b, s.s1)

	s.do(generateSetting(s.s1.path(), "b:password"))
	s.expectFile("a", a, s.s1)
	if rotated := s.s1.files[fileOf("b")]; len(rotated) != 32 {
		t.Errorf("the rotated secret is %q", rotated)
	}
}

func TestSettingOfARoleForOneApplication(t *testing.T) {
	s := newShop(t)
	s.do(site(setTemplate("motd", "M ${v}"), set(rolePath("base"), "v", "general"), set(rolePath("web"), "web:v", "own")))
	s.expectFile("web", "T1 own w1", s.p1)
	s.expectFile("motd", "M general", s.p1)
	if got := list[model.Host](s.cluster, prod+"/hosts/?q=setting.v:own"); len(got) != 3 {
		t.Errorf("%d hosts match the value, want 3", len(got))
	}

	s.forget()
	s.do(request{"PUT", org + "/applications/web", object{"name": "front"}})
	s.expectSetting(rolePath("web"), "front:v", "own")
	s.expectFile("web", "T1 own w1", s.p1)

	s.do(set(s.p1.path(), "v", "host"))
	s.expectFile("web", "T1 host w1", s.p1)
	s.do(setPriority("base", 1))
	s.expectFile("web", "T1 general w1", s.p2)
}

func TestParameterMarksARoleSettingForOneApplicationAsSecret(t *testing.T) {
	s, _ := newDatabaseShop(t)
	s.do(set(rolePath("web"), "store:password", apiToken))
	s.addUser("rita", model.GroupReadonly)
	expectHidden := func() {
		t.Helper()
		for _, path := range []string{
			rolePath("web"), rolePath("web") + "/settings/store:password", rolePath("web") + "/settings/store:password/explain",
			installation(s.p1, "store") + "/explanations/", org + "/audit/", fmt.Sprint(org, "/revisions/", s.newestRevision()),
		} {
			s.expectHidden("rita", request{"GET", path, nil}, apiToken)
		}
	}

	expectHidden()
	s.do(request{"PUT", org + "/applications/store/parameters/password", object{"schema": object{"type": "string"}}})
	expectHidden()
}

func TestRoleWithTheHigherPriorityWins(t *testing.T) {
	s := newShop(t)
	other := s.addHost("Prod", "o1", "other")
	s.do(site(setTemplate("motd", "M ${v}"), set(rolePath("base"), "v", "general")))
	s.expectConflict(set(rolePath("web"), "v", "special"), "higher priority")

	s.do(site(setPriority("web", 10), set(rolePath("web"), "v", "special")))
	s.expectFile("motd", "M special", s.p1, s.s1)
	s.expectFile("motd", "M general", other)
	s.expectConflict(setPriority("base", 10), "different values")

	id := s.pauseAfter(s.p1, setPriority("base", 20))
	s.expectFile("motd", "M general", s.p1)
	s.expectFile("motd", "M special", s.p2)
	s.do(control(id, "revert"))
	s.expectFile("motd", "M special", s.p1)
}

func TestReferenceThatIsSentBackSharesNothing(t *testing.T) {
	s := newBillingShop(t)
	s.addDana()

	// Dana refers to a value of her own, and then lets the reference fall through to the organization's secret.
	s.doAs("dana", site(set(staging, "stripe_key", "test"), setValue(staging, "u", []any{reference("stripe_key")})))
	s.doAs("dana", unset(staging, "stripe_key"))

	s.do(setValue(staging, "u", []any{reference("stripe_key"), reference("v")}))
	s.expectShares()
}

func TestReferenceWithoutAValueRemovesNoResource(t *testing.T) {
	s := newShop(t)
	accounts := object{
		"format": 2,
		"name":   "accounts",
		"files":  []object{{"name": "conf", "each": "${users![]}", "path": "/etc/${item}", "content": "key"}},
	}

	s.do(site(createApplication(accounts), set(prod, "only_prod", "bob"), setValue(org, "users", []string{"ann"})))
	s.do(install(s.s1, "accounts"))
	s.expectFile("ann", "key", s.s1)

	s.expectProblem(setValue(org, "users", []any{"ann", reference("only_prod")}), s.s1, `refers to "only_prod"`)
	s.expectFile("ann", "key", s.s1)
}

// expectProblem sends a request, and checks that it is refused with a message, or that a machine fails with it.
func (s *shop) expectProblem(r request, m *machine, message string) {
	s.t.Helper()
	got := s.try(r)
	s.settle()
	isRefused := !got.isSuccess() && strings.Contains(got.message(), message)
	hasMessage := func(failed step) bool { return strings.Contains(failed.Fail, message) }
	if !isRefused && !slices.ContainsFunc(m.failed, hasMessage) {
		s.t.Fatalf("got %d %.300s, and %s ran %q and failed in %+v, want %q",
			got.status, got.body, m.name, m.events, m.failed, message)
	}
}

func TestReferenceFollowsTheDefaultOfAParameter(t *testing.T) {
	s := newShop(t)
	s.do(site(
		createApplication(object{
			"name":       "plain",
			"files":      []object{{"name": "conf", "path": fileOf("plain")}},
			"parameters": []object{{"name": "port", "key": "port", "value": "80"}},
		}),
		setTemplate("plain", "${listen}"), setValue(org, "listen", reference("port"))))
	s.do(install(s.p1, "plain"))
	s.expectFile("plain", "80", s.p1)

	s.do(request{"PUT", org + "/applications/plain/parameters/port", object{"value": "81"}})
	s.expectFile("plain", "81", s.p1)
}

func TestReferencesOfAHostShareALimit(t *testing.T) {
	s := newShop(t)
	var large []object
	for i := range 21 {
		value := slices.Repeat([]object{reference("w")}, model.MaxReferences)
		large = append(large, object{"key": fmt.Sprintf("k%02d", i), "value": value})
	}

	s.do(site(putSetting(s.p1.path(), large...), setTemplate("web", "${(k00![])?size}")))
	s.expectFile("web", "256", s.p1)
	s.expectProblem(setTemplate("web", "${(k20![])?size}"), s.p1, "expand to too much")
}

func TestValueInPlaceOfAGeneratedSecretAppliesAndStaysSecret(t *testing.T) {
	s := newShop(t)
	s.addUser("rita", model.GroupReadonly)
	s.do(site(readingApplication("a", "${password}", object{"key": "password", "generate": 16})...))

	// p1 has a generated secret already, and p2 does not.
	s.do(install(s.p1, "a"))
	s.do(set(s.p1.path(), "a:password", apiToken))
	s.do(set(s.p2.path(), "a:password", apiToken))
	s.do(install(s.p2, "a"))
	for _, m := range []*machine{s.p1, s.p2} {
		for _, path := range []string{m.path() + "/settings/", m.path() + "/settings/a:password/explain", org + "/audit/"} {
			s.expectHidden("rita", request{"GET", path, nil}, apiToken)
		}

		s.expectFile("a", apiToken, m)
	}
}
