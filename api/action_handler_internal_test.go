package api

import (
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/fsm/model"
)

func TestRoutesOfActionsExistAndNeedTheirRight(t *testing.T) {
	t.Parallel()
	routes := spec.Routes()
	all := endpoints()
	for _, action := range rollout.Actions() {
		if len(action.Routes) == 0 {
			t.Errorf("action %s has no route for one host", action.Name)
		}

		for _, route := range action.Routes {
			if !slices.ContainsFunc(routes, func(r spec.Route) bool { return r.Name == route.Name }) {
				t.Errorf("route %s of action %s is not in the route table", route.Name, action.Name)
			}

			if e := all[route.Name]; e.write == nil || e.need != action.Permission {
				t.Errorf("route %s does not need the right %q of action %s", route.Name, action.Permission, action.Name)
			}
		}
	}
}

func TestArgumentsOfActionsAreTheFieldsOfHostAction(t *testing.T) {
	t.Parallel()
	var fields, arguments []string
	for _, f := range reflect.VisibleFields(reflect.TypeFor[model.HostAction]())[1:] {
		if !f.Anonymous {
			fields = append(fields, strings.TrimSuffix(f.Tag.Get("json"), ",omitempty"))
		}
	}

	for _, action := range rollout.Definitions() {
		for _, a := range action.Arguments {
			arguments = append(arguments, a.Name)
		}
	}

	slices.Sort(fields)
	slices.Sort(arguments)
	arguments = slices.Compact(arguments)
	if !slices.Equal(fields, arguments) {
		t.Errorf("the fields are %v, the arguments %v", fields, arguments)
	}
}

// The dialogs of the web interface and the contract's table are written by hand.
func TestWebInterfaceAndContractListTheDefinedActions(t *testing.T) {
	t.Parallel()
	var names, power []string
	for _, action := range rollout.Actions() {
		names = append(names, action.Name)
		for _, route := range action.Routes {
			if action.Name == "power" {
				power = append(power, route.Verb)
			}
		}
	}

	const dialogs = "ui/static/screens/host-action.js"
	for _, c := range []struct {
		file, from, to, item string
		want, elsewhere      []string
	}{
		{dialogs, "const actions = {", "\n};", `(?m)^  "?([a-z-]+)"?: \{`, names,
			[]string{"unset", "service", "package", "revoke"}},
		{dialogs, "const powerVerbs = [", "];", `value: "(\w+)"`, power, nil},
		{"../docs/reference/api-contract.md", "| action | fields", "\n*", "(?m)(?:^  \\||[,;]) `([a-z-]+)`", names, nil},
	} {
		source, err := os.ReadFile(c.file)
		if err != nil {
			t.Fatal(err)
		}

		_, list, _ := strings.Cut(string(source), c.from)
		list, _, _ = strings.Cut(list, c.to)
		list = regexp.MustCompile(`(?m)^(  \|[^|]*)\|.*$`).ReplaceAllString(list, "$1") // only the first column of a table
		got := c.elsewhere
		for _, m := range regexp.MustCompile(c.item).FindAllStringSubmatch(list, -1) {
			got = append(got, m[1])
		}

		got = slices.Sorted(slices.Values(got))
		if want := slices.Sorted(slices.Values(c.want)); !slices.Equal(got, want) {
			t.Errorf("%s has %v after %q, want %v", c.file, got, c.from, want)
		}
	}
}
