package site

import (
	"context"
	"fmt"
	"os"
	"regexp"

	"github.com/muster-hq/muster/api/client"
)

// SignUp registers and confirms an account at a node with --open-registration, and returns a client for that account.
// The node must have no mail server, so that it writes the confirmation token to logFile.
func SignUp(ctx context.Context, apiURL, logFile, user, password string) (*client.Client, error) {
	guest, err := client.New(client.Config{URL: apiURL})
	if err != nil {
		return nil, err
	}

	account := map[string]string{"username": user, "password": password, "email": user + "@example.org"}
	if err := guest.Call(ctx, client.Op{Name: "account.register", Body: account}, nil); err != nil {
		return nil, fmt.Errorf("register %s: %w", user, err)
	}

	log, err := os.ReadFile(logFile)
	if err != nil {
		return nil, err
	}

	token := regexp.MustCompile(`username\W+` + regexp.QuoteMeta(user) + `\W+token\W+(\w+)`).FindSubmatch(log)
	if token == nil {
		return nil, fmt.Errorf("%s has no token for %s", logFile, user)
	}

	confirmation := map[string]string{"token": string(token[1])}
	if err := guest.Call(ctx, client.Op{Name: "account.confirm", Body: confirmation}, nil); err != nil {
		return nil, fmt.Errorf("confirm %s: %w", user, err)
	}

	return client.New(client.Config{URL: apiURL, User: user, Password: password})
}
