package site

import (
	"context"
	"fmt"
	"regexp"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/internal/poll"
)

// SignUp registers and confirms an account at a node with --open-registration, and returns a client for that account.
// The node must have no mail server, so that it writes the confirmation token to its log.
func SignUp(ctx context.Context, apiURL string, log func() string, user, password string) (*client.Client, error) {
	guest, err := client.New(client.Config{URL: apiURL})
	if err != nil {
		return nil, err
	}

	account := map[string]string{"username": user, "password": password, "email": user + "@example.org"}
	if err := guest.Call(ctx, client.Op{Name: "account.register", Body: account}, nil); err != nil {
		return nil, fmt.Errorf("register %s: %w", user, err)
	}

	// A log that is read from a pipe can arrive after the response.
	entry := regexp.MustCompile(`username\W+` + regexp.QuoteMeta(user) + `\W+token\W+(\w+)`)
	var token []string
	err = poll.Wait(ctx, "the token of "+user+" in the node's log", time.Minute, func(context.Context) (bool, error) {
		token = entry.FindStringSubmatch(log())
		return token != nil, nil
	})
	if err != nil {
		return nil, err
	}

	confirmation := map[string]string{"token": token[1]}
	if err := guest.Call(ctx, client.Op{Name: "account.confirm", Body: confirmation}, nil); err != nil {
		return nil, fmt.Errorf("confirm %s: %w", user, err)
	}

	return client.New(client.Config{URL: apiURL, User: user, Password: password})
}
