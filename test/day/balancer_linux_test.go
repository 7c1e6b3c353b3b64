package day

import (
	"context"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/internal/poll"
)

// balance returns a transport that connects to the first address that accepts, like a load balancer.
func balance(addresses []string) *http.Transport {
	dial := func(ctx context.Context, network, _ string) (conn net.Conn, err error) {
		for _, address := range addresses {
			if conn, err = new(net.Dialer).DialContext(ctx, network, address); err == nil {
				break
			}
		}

		return conn, err
	}

	return &http.Transport{DialContext: dial, MaxIdleConnsPerHost: 64}
}

// rotate returns a copy of a list that starts at another element for each n.
func rotate(list []string, n int) []string {
	first := n % len(list)
	return slices.Concat(list[first:], list[:first])
}

func newClient(addresses []string, apiKey string) (*client.Client, error) {
	balanced := &http.Client{Transport: balance(addresses), Timeout: time.Minute}
	return client.New(client.Config{URL: "http://localhost/api", AppKey: apiKey, HTTP: balanced})
}

// call repeats a request for up to a minute, because nodes are killed during the day.
func call(ctx context.Context, c *client.Client, op client.Op, response any) error {
	return poll.Wait(ctx, op.Name, time.Minute, func(ctx context.Context) (bool, error) {
		err := c.Call(ctx, op, response)
		return err == nil, err
	})
}
