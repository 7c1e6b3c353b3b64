package client_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// installation starts the real API with a store in memory.
func installation() (url string, stop func()) {
	db := statetest.New(fatal{}, orchestrate.Tables()...)
	a, err := api.New(api.Config{Store: db, Log: slog.New(slog.DiscardHandler), EnrollToken: noAgents})
	if err == nil {
		hash := auth.HashPassword("the-password")
		err = db.Update(context.Background(), func(tx *state.Tx) error {
			_, err := account.FirstStart(tx, "admin", hash)
			return err
		})
	}

	if err != nil {
		panic(err)
	}

	server := httptest.NewServer(a.Handler())
	return server.URL + "/api", server.Close
}

func noAgents(tx *state.Tx, _, envID string, uses int, expires time.Time) (string, string, error) {
	public, _, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return "", "", err
	}

	id := rand.Text()
	_, err = enrollment.CreateEnrollToken(tx, envID, id, public, uses, expires, tx.Actor())
	return id, id, err
}

// fatal implements the part of testing.TB that the examples need.
type fatal struct{ testing.TB }

func (fatal) Helper()                        {}
func (fatal) Cleanup(func())                 {}
func (fatal) Fatalf(text string, arg ...any) { panic(fmt.Sprintf(text, arg...)) }

// begin returns a client of a new server.
func begin() (*client.Client, func()) {
	url, stop := installation()
	c, err := client.New(client.Config{URL: url, User: "admin", Password: "the-password"})
	if err != nil {
		panic(err)
	}

	return c, stop
}

// Typed methods take the names in the path, then the body, then options.
func Example() {
	c, stop := begin()
	defer stop()

	ctx := context.Background()

	var tag string
	_, err := c.CreateOrganization(ctx, model.Organization{Name: "acme"})
	if err != nil {
		fmt.Println(err)
		return
	}

	org, err := c.GetOrganization(ctx, "acme", client.SaveTag(&tag))
	if err != nil {
		fmt.Println(err)
		return
	}

	org.Description = "makes everything"
	org, err = c.UpdateOrganization(ctx, "acme", org, client.IfMatch(tag))
	fmt.Println(org.Description, err)

	_, err = c.UpdateOrganization(ctx, "acme", org, client.IfMatch(tag))
	fmt.Println(model.CodeOf(err))
	// Output:
	// makes everything <nil>
	// changed
}

// Names of operations and parameters come from the route table (docs/reference/api.md).
func ExampleClient_Call() {
	c, stop := begin()
	defer stop()

	ctx := context.Background()

	op := client.Op{Name: "organizations.create", Body: model.Organization{Name: "acme", Description: "makes everything"}}
	if err := c.Call(ctx, op, nil); err != nil {
		fmt.Println(err)
		return
	}

	acme := map[string]string{"org": "acme"}
	for _, name := range []string{"Test", "Live"} {
		op = client.Op{Name: "environments.create", Params: acme, Body: map[string]string{"name": name}}
		if err := c.Call(ctx, op, nil); err != nil {
			fmt.Println(err)
			return
		}
	}

	envs, err := client.List[model.Environment](ctx, c, client.Op{Name: "environments.list", Params: acme})
	for _, e := range envs {
		fmt.Println(e.Name)
	}

	fmt.Println(err)
	// Output:
	// Live
	// Test
	// <nil>
}

// Errors have a code for programs, and human-readable messages.
func ExampleClient_Call_errors() {
	c, stop := begin()
	defer stop()

	err := c.Call(context.Background(),
		client.Op{Name: "organizations.show", Params: map[string]string{"org": "nobody"}}, nil)
	fmt.Println(model.CodeOf(err) == model.NotFound)

	nowhere, err := client.New(client.Config{URL: "http://127.0.0.1:1/api", User: "admin", Password: "the-password"})
	if err != nil {
		fmt.Println(err)
		return
	}

	err = nowhere.Call(context.Background(), client.Op{Name: "organizations.list"}, nil)
	fmt.Println(client.IsUnreachable(err))
	// Output:
	// true
	// true
}

// A tag prevents two clients from overwriting each other's changes.
func ExampleClient_CallTagged() {
	c, stop := begin()
	defer stop()

	ctx := context.Background()
	if err := c.Call(ctx, client.Op{Name: "organizations.create", Body: map[string]string{"name": "acme"}},
		nil); err != nil {
		fmt.Println(err)
		return
	}

	acme := map[string]string{"org": "acme"}
	var old model.Organization
	tag, err := c.CallTagged(ctx, client.Op{Name: "organizations.show", Params: acme}, &old)
	if err != nil {
		fmt.Println(err)
		return
	}

	update := func(text string) error {
		body := map[string]string{"description": text}
		return c.Call(ctx, client.Op{Name: "organizations.update", Params: acme, Body: body, IfMatch: tag}, nil)
	}

	fmt.Println(update("mine"))
	fmt.Println(model.CodeOf(update("written without having read mine")))
	// Output:
	// <nil>
	// changed
}

// A dry run returns the plan of a write, and changes nothing.
func ExampleConfig_dryRun() {
	url, stop := installation()
	defer stop()

	c, err := client.New(client.Config{URL: url, User: "admin", Password: "the-password", DryRun: true})
	if err != nil {
		fmt.Println(err)
		return
	}

	ctx := context.Background()
	err = c.Call(ctx, client.Op{Name: "organizations.create", Body: map[string]string{"name": "acme"}}, nil)
	var plan *client.PlanError
	fmt.Println(errors.As(err, &plan))
	err = c.Call(ctx, client.Op{Name: "organizations.show", Params: map[string]string{"org": "acme"}}, nil)
	fmt.Println(model.CodeOf(err))
	// Output:
	// true
	// not_found
}

// The cursor of a response continues the events on any node.
func ExampleClient_ListSiteEvents() {
	c, stop := begin()
	defer stop()

	ctx := context.Background()
	now, err := c.ListSiteEvents(ctx, client.WithAfter("now"))
	if err != nil {
		fmt.Println(err)
		return
	}

	if err := c.Call(ctx, client.Op{Name: "organizations.create", Body: map[string]string{"name": "acme"}},
		nil); err != nil {
		fmt.Println(err)
		return
	}

	next, err := c.ListSiteEvents(ctx, client.WithAfter(now.Cursor), client.WithWait(time.Minute))
	if err != nil {
		fmt.Println(err)
		return
	}

	for _, e := range next.Items { // its groups have events too
		if e.Kind == "organization.created" {
			fmt.Println(e.Kind, e.Actor)
		}
	}

	// Output: organization.created admin
}
