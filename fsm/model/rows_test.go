package model_test

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// row is the interface that fsm/state needs.
type row interface {
	Table() string
	Key() string
	Ranges() []string
	Parent() (table, key string)
}

// rows returns all kinds of rows, each with fields that name its place.
func rows(org, env, host, id, name string) []row {
	owner := model.Owner{Level: model.LevelHost, OrgID: org, ID: host}
	object := func(id, owner string) model.Object {
		return model.Object{ID: id, OrgID: org, OwnerID: owner, Name: name}
	}
	return []row{
		&model.OrganizationRow{ID: org, Name: name, AccessKey: "K" + id},
		&model.EnvironmentRow{Object: object(env, org)},
		&model.HostRow{Object: object(host, env)},
		&model.MachineRow{ID: id, OrgID: org, HostID: host},
		&model.InstallationRow{ID: id, OrgID: org, HostID: host, AppID: "A" + id},
		&model.ApplicationRow{Templated: model.Templated{Object: object(id, org)}},
		&model.PlatformRow{Templated: model.Templated{Object: object(id, org)}},
		&model.DistributionRow{Templated: model.Templated{Object: object(id, org)}},
		&model.PlatformContextRow{Attachment: model.Attachment{ID: id, OrgID: org, HostID: host, OfID: "P" + id}},
		&model.DistributionContextRow{Attachment: model.Attachment{ID: id, OrgID: org, HostID: host, OfID: "D" + id}},
		&model.FileLinkRow{Digest: "L" + id, OrgID: org, HostID: host, Owner: owner, File: name},
		&model.HostgroupRow{Object: object(id, org), Hosts: []string{host}},
		&model.WorkflowRow{
			Object:     object(id, org),
			Hostgroups: []string{"G" + id},
			Operations: []model.OperationRow{{AppID: "A" + id}},
		},
		&model.WebhookRow{Object: object(id, org)},
		&model.NotificationRow{Object: object(id, org)},
		&model.RpmModuleRow{Object: object(id, "A"+id)},
		&model.GitRow{Object: object(id, "A"+id)},
		&model.SettingRow{ID: id, Owner: owner, Name: name},
		&model.GroupRow{Owner: owner, Name: name, Users: []string{"U" + id}},
		&model.UserRow{ID: id, Username: name},
		&model.InvitationRow{ID: id, Owner: owner, Group: "users", Username: name},
		&model.SessionRow{ID: id, UserID: "U" + id},
		&model.LastUseRow{ID: id},
		&model.RegistrationRow{ID: id, Username: name, TokenHash: "T" + id},
		&model.TOTPRow{UserID: "U" + id},
		&model.LoginPolicyRow{OrgID: org, EmergencyUserID: "U" + id},
		&model.IdentityRow{ID: id, UserID: "U" + id},
		&model.ApplicationKeyRow{Object: object(id, org), Level: model.Owner{ID: env}, TokenHash: "T" + id, AccessKey: "K" + id},
		&model.Change{ID: id, HostID: host, OrderNum: 3},
		&model.ChangeCounter{HostID: host},
		&model.DriftRow{OrgID: org, HostID: host, AppID: "A" + id, Type: "files", Name: name},
		&model.Agent{ID: id, OrgID: org, EnvID: env, HostID: host},
		&model.AgentSync{AgentID: id},
		&model.Presence{AgentID: id},
		&model.AlertMark{AgentID: id, Resource: "R"},
		&model.EnrollToken{ID: id, OrgID: org, EnvID: env},
		&model.DiscoveryRow{OrgID: org, EnvID: env, TokenID: "T" + id},
		&model.OrgKey{OrgID: org},
		&model.Order{ID: id, OrgID: org, HostID: host, AgentID: "G" + id},
	}
}

// Each row has its own table, a key, and a parent in one of these tables.
func TestRowsHaveAPlace(t *testing.T) {
	all := rows("O", "E", "H", "I", "n")
	tables := map[string]bool{"organization": true}
	for _, r := range all {
		nilRow := reflect.Zero(reflect.TypeOf(r)).Interface().(row)
		if r.Table() == "" || nilRow.Table() != r.Table() || r.Key() == "" {
			t.Errorf("%T: table %q, key %q", r, r.Table(), r.Key())
		}

		if _, isOrg := r.(*model.OrganizationRow); tables[r.Table()] && !isOrg {
			t.Errorf("%T shares table %s", r, r.Table())
		}

		tables[r.Table()] = true
	}

	for _, r := range all {
		table, key := r.Parent()
		switch r.(type) {
		case *model.OrganizationRow, *model.UserRow, *model.LastUseRow, *model.RegistrationRow:
			if table != "" {
				t.Errorf("%T has a parent", r)
			}
		default:
			if !tables[table] || key == "" {
				t.Errorf("%T: parent %q %q", r, table, key)
			}
		}

		if slices.Contains(r.Ranges(), "") {
			t.Errorf("%T has a range without a name", r)
		}
	}
}

// Decoding an encoded row returns the same row, so snapshots are complete.
func TestRowsReadBack(t *testing.T) {
	for _, r := range rows("O", "E", "H", "I", "n") {
		fill(reflect.ValueOf(r).Elem(), 0)
		text, err := json.Marshal(r)
		if err != nil {
			t.Fatalf("%T: %v", r, err)
		}

		again := reflect.New(reflect.TypeOf(r).Elem()).Interface().(row)
		if err := json.Unmarshal(text, again); err != nil {
			t.Fatalf("%T: %v", r, err)
		}

		twice, err := json.Marshal(again)
		if err != nil || string(twice) != string(text) {
			t.Errorf("%T:\n%s\nbecame\n%s %v", r, text, twice, err)
		}

		if r.Key() != again.Key() || !slices.Equal(r.Ranges(), again.Ranges()) {
			t.Errorf("%T has another place after it was read back", r)
		}
	}
}

// fill sets each empty field.
func fill(v reflect.Value, depth int) {
	if depth > 6 || !v.CanSet() {
		return
	}

	switch v.Kind() {
	case reflect.String:
		if v.Len() == 0 {
			v.SetString(fmt.Sprintf("s%d", depth))
		}
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(7)
	case reflect.Uint64:
		v.SetUint(7)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), depth+1)
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			v.Set(reflect.ValueOf([]byte(`{"a":1}`)).Convert(v.Type()))
			return
		}

		if v.Len() == 0 {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		}

		fill(v.Index(0), depth+1)
	case reflect.Map:
		key := reflect.New(v.Type().Key()).Elem()
		value := reflect.New(v.Type().Elem()).Elem()
		fill(key, depth+1)
		fill(value, depth+1)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[time.Time]() {
			v.Set(reflect.ValueOf(time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC)))
			return
		}

		for i := range v.NumField() {
			fill(v.Field(i), depth+1)
		}
	}
}

// Rows of two organizations with the same names share no key, and share only cluster-wide ranges.
func TestRangesKeepTenantsApart(t *testing.T) {
	whole := []string{
		model.AllAgents, model.SilentAgents, model.AllUsers, model.OpenChanges, model.OpenOrders,
		model.InvitationsFor("same"),
	}

	a := rows("O1", "E1", "H1", "I1", "same")
	b := rows("O2", "E2", "H2", "I2", "same")
	for i := range a {
		if a[i].Key() == b[i].Key() {
			t.Errorf("%T: both have the key %s", a[i], a[i].Key())
		}

		for _, r := range a[i].Ranges() {
			switch a[i].(type) {
			case *model.OrganizationRow, *model.UserRow, *model.LastUseRow, *model.RegistrationRow:
				// Their names are the cluster's.
				continue
			}

			if slices.Contains(b[i].Ranges(), r) && !slices.Contains(whole, r) {
				t.Errorf("%T: both are in the range %s", a[i], r)
			}
		}
	}
}

// A name that contains parts of another range's name is not in that range.
func TestUniqueNamesDoNotOverlap(t *testing.T) {
	for what, pair := range map[string][2]string{
		"host":        {model.ObjectNamed("E", "a"), model.ObjectNamed("E/a", "")},
		"environment": {model.ObjectNamed("O", "ab"), model.ObjectNamed("Oa", "b")},
		"application": {model.ObjectNamed("O", "ab"), model.ObjectNamed("Oa", "b")},
		"key":         {model.ObjectNamed("O", "ab"), model.ObjectNamed("Oa", "b")},
		"change":      {model.ChangeNumbered("H", 11), model.ChangeNumbered("H1", 1)},
		"setting":     {model.SettingKey("O", "ab"), model.SettingKey("Oa", "b")},
		"context":     {model.InstallationOf("H", "ab"), model.InstallationOf("Ha", "b")},
	} {
		if pair[0] == pair[1] {
			t.Errorf("%s: two names give the range %s", what, pair[0])
		}
	}
}

func TestOrderRanges(t *testing.T) {
	o := &model.Order{ID: "I", OrgID: "O", HostID: "H"}
	open := []string{model.OrdersOf("H"), model.OpenOrders, model.OpenOrdersIn("O"), model.OpenOrderOf("H")}
	if got := o.Ranges(); !slices.Equal(got, open) {
		t.Errorf("open: %v", got)
	}

	o.Done = true
	if got := o.Ranges(); !slices.Equal(got, open[:1]) {
		t.Errorf("done: %v", got)
	}
}

func TestSettingRanges(t *testing.T) {
	for _, c := range []struct {
		s    model.SettingRow
		want []string
	}{
		{model.SettingRow{}, []string{"owner/H"}},
		{model.SettingRow{Link: "l"}, []string{"owner/H", "links/O"}},
		{model.SettingRow{Property: "p"}, []string{"owner/H", "properties/O"}},
		{model.SettingRow{Property: "p", Link: "l"}, []string{"owner/H"}},
	} {
		c.s.Owner = model.Owner{Level: model.LevelHost, OrgID: "O", ID: "H"}
		if got := c.s.Ranges(); !slices.Equal(got, c.want) {
			t.Errorf("%+v: %v", c.s, got)
		}
	}
}

func TestComplianceKeyWithoutApplication(t *testing.T) {
	known := &model.DriftRow{HostID: "H", AppID: "web", Type: "files", Name: "n"}
	unknown := &model.DriftRow{HostID: "H", Application: "web", Type: "files", Name: "n"}
	if known.Key() == unknown.Key() {
		t.Error("an application's id and a name that an agent reported can be the same key")
	}
}

func TestInstanceProperties(t *testing.T) {
	i := &model.MachineRow{Properties: []model.Property{{Key: "hostname", Value: "h"}, {Key: "empty"}}}
	for key, want := range map[string]string{"hostname": "h true", "empty": " true", "none": " false"} {
		v, ok := i.Property(key)
		if got := fmt.Sprint(v, " ", ok); got != want {
			t.Errorf("%s: %q, want %q", key, got, want)
		}
	}
}

func TestResourceTypes(t *testing.T) {
	seen := map[string]bool{}
	for _, word := range []string{
		model.TypeServices, model.TypeFiles, model.TypePackages, model.TypeUsers, model.TypeGroups, model.TypeRepositories,
	} {
		name := model.ResourceType(word)
		if seen[name] || !strings.HasSuffix(name, "Resource") || strings.HasPrefix(name, word+"R") {
			t.Errorf("%s is shown as %s", word, name)
		}

		seen[name] = true
	}

	for _, word := range []string{model.TypeDirectories, "cron"} { // the contract has six types
		if got := model.ResourceType(word); got != "fileResource" {
			t.Errorf("%s is shown as %s", word, got)
		}
	}
}

func TestSecretsAreHashed(t *testing.T) {
	a := model.HashSecret("one")
	b := model.HashSecret("two")
	if a == b || strings.Contains(a, "one") || a != model.HashSecret("one") {
		t.Errorf("hashes %s %s", a, b)
	}
}

func TestGroupIDs(t *testing.T) {
	seen := map[string]bool{}
	for _, owner := range []string{"O", "E", "H"} {
		for _, name := range model.GroupNames() {
			id := model.GroupUUID(owner, name)
			if seen[id] || len(id) != 32 || id != strings.ToUpper(id) {
				t.Errorf("group %s of %s: %s", name, owner, id)
			}

			seen[id] = true
		}
	}
}
