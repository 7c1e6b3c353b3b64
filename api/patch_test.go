package api_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestUpdatesAreListedSelectedAndInstalled(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.play([]exchange{
		{"GET", inAcme + "/hosts/?q=updates:unknown+reboot:unknown", "", 200, `"total":1`},
		{"GET", inAcme + "/hosts/?q=updates:secure", "", 400, "security"},
		{"PUT", web1 + "/_patch", `{}`, 409, "its updates are unknown"},
	})

	var web model.Host
	s.call(s.admin, client.Op{Name: "hosts.show", Params: host()}, &web)
	err := s.db.Update(t.Context(), func(tx *state.Tx) error {
		h, _ := state.Get[model.HostRow](tx, web.UUID)
		return inventory.Put(tx, h, model.DocumentUpdates, fmt.Appendf(nil, `{"refreshed": %q, "reboot": ["a kernel"], "restart": ["db.service", "web.service"], "packages": [
			{"name": "editor", "installed": "1", "offered": "2"}, {"name": "tls", "installed": "1", "offered": "3", "security": true}]}`, tx.Now().Format(time.RFC3339)))
	})
	if err != nil {
		t.Fatal(err)
	}

	reader := s.user("reader", "readonly", "acme")
	for _, route := range []string{"hosts.patch", "hosts.reboot"} {
		if err := reader.Call(t.Context(), client.Op{Name: route, Params: host(), Body: struct{}{}},
			nil); model.CodeOf(err) != model.Forbidden {
			t.Errorf("%s by a reader: %v", route, err)
		}
	}

	s.play([]exchange{
		{"GET", inAcme + "/hosts/?q=updates:any+updates:security+reboot:required", "", 200,
			`"updates":{"state":"security","pending":2,"security":1,"reboot":true}`},
		{"GET", inAcme + "/hosts/?q=updates:none,unknown", "", 200, `"total":0`},
		{"GET", inAcme + "/hosts/", "", 200, `{"value":"security","count":1,"q":"updates:security"}`},
		{"GET", inAcme + "/inventory/packages/?updates=true", "", 200, `"count":2`},
		{"GET", inAcme + "/inventory/packages/?security=true", "", 200, `"count":1`},
		{"PUT", web1 + "/_patch", `{"reboot": "soon"}`, 400, "specify one of never, if-needed, always"},
		{"PUT", web1 + "/_patch", `{"for": "5m"}`, 400, "reboot is never"},
		{"PUT", web1 + "/_patch", `{"reboot": "always", "restart": true}`, 400, "leave out restart"},
		{"PUT", web1 + "/_patch", `{"except": "db"}`, 400, "requires restart"},
		{"PUT", web1 + "/_patch", `{"restart": true, "except": "a b"}`, 400, "not a list of services"},
		{"PUT", web1 + "/_patch?dry_run=true", `{"restart": true, "except": "d*"}`, 200, `"diff":"web.service\nany`},
		{"PUT", web1 + "/_reboot", `{"for": "3h"}`, 400, "from 1s to 2h"},
		{"PUT", web1 + "/_reboot", `{"security": true}`, 400, "has no argument"},
		{"PUT", web1 + "/_patch?dry_run=true", `{"security": true}`, 200, `"diff":"tls 1 -`},
		{"PUT", web1 + "/_patch", `{"reboot": "if-needed"}`, 200, "Upgrade 2 packages"},
		{"PUT", web1 + "/_reboot", `{}`, 200, `"description":"Reboot"`},
	})
}
