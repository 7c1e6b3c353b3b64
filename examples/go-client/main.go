// Command go-client demonstrates the typed Go client. It lists the hosts of an environment, changes one of the
// environment's settings, and waits until the rollout has reached the hosts.
//
// Usage:
//
//	export MUSTER_SERVER=http://127.0.0.1:8000 MUSTER_USER=admin MUSTER_PASSWORD_FILE=admin-password
//	go run ./examples/go-client ORGANIZATION ENVIRONMENT KEY VALUE
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

func main() {
	if err := run(context.Background(), os.Args[1:], os.Getenv, os.Stdout); err != nil {
		log.Fatal(err)
	}
}

// run lists the environment's hosts, sets KEY to VALUE, and waits for the rollout. It reads the server's address and
// the credentials with getenv, and returns an error if the rollout fails on any host.
func run(ctx context.Context, args []string, getenv func(string) string, out io.Writer) error {
	if len(args) != 4 {
		return errors.New("usage: go-client ORGANIZATION ENVIRONMENT KEY VALUE")
	}

	org := args[0]
	env := args[1]
	key := args[2]
	value := args[3]
	password, err := os.ReadFile(getenv("MUSTER_PASSWORD_FILE"))
	if err != nil {
		return fmt.Errorf("read MUSTER_PASSWORD_FILE: %w", err)
	}

	c, err := client.New(client.Config{
		URL:      strings.TrimSuffix(getenv("MUSTER_SERVER"), "/api") + "/api",
		User:     getenv("MUSTER_USER"),
		Password: strings.TrimSpace(string(password)),
		RetryFor: 30 * time.Second, // writes survive the election of a new leader
	})
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()

	hosts, err := c.ListHosts(ctx, org, env)
	if err != nil {
		return fmt.Errorf("list the hosts: %w", err)
	}

	for _, h := range hosts {
		fmt.Fprintln(out, h.Name, h.Applications)
	}

	// The returned client records the changes that its requests cause on hosts, so that we can wait for them.
	c, rollout := c.TrackRollout()
	settings := []model.Setting{{Key: key, Value: model.ToJSON(value)}}

	// This creates the setting or replaces its value. Without WithNoDelete it would delete all others.
	if _, err := c.SetEnvironmentSettings(ctx, org, env, model.SettingBulk{Settings: &settings},
		client.WithNoDelete(true)); err != nil {
		return fmt.Errorf("set %s: %w", key, err)
	}

	// Poll every 200 ms.
	outcome, err := rollout.Wait(ctx, 200*time.Millisecond)
	if err != nil {
		return fmt.Errorf("wait for the rollout: %w", err)
	}

	if outcome.State != model.OutcomeSucceeded {
		return fmt.Errorf("%s: %s", outcome.State, outcome.Reasons[0].Message)
	}

	changed := 0
	for _, progress := range outcome.Rollouts {
		changed += progress.Processed
	}

	fmt.Fprintln(out, "hosts changed:", changed)
	return nil
}
