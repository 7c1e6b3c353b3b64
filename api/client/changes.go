package client

import (
	"context"
	"maps"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// pinnedHost is the key of a host's id among path parameters.
const pinnedHost = "host_id"

// PinHost returns a copy of a host's path parameters that includes the host's ID, so that reads still find the host
// after it is renamed or moved. If the host does not exist, the copy is unchanged.
func (c *Client) PinHost(ctx context.Context, params map[string]string) (map[string]string, error) {
	host, err := c.GetHost(ctx, params["org"], params["env"], params["host"], WithObfuscate(true), Pinned(params))
	if err != nil && model.CodeOf(err) != model.NotFound {
		return nil, err
	}

	params = maps.Clone(params)
	if host.UUID != "" {
		params[pinnedHost] = host.UUID
	}

	return params, nil
}

// Pinned makes a read find the host by the ID that PinHost has added to its path parameters, if there is one.
func Pinned(host map[string]string) Option {
	if id := host[pinnedHost]; id != "" {
		return WithHostId(id)
	}

	return func(*request) {}
}

// blockFor is how long the server may wait for something new before it responds.
const blockFor = 30 * time.Second

// longPollTimeout returns how long the server may hold a blocking read. It stays well below the HTTP client's timeout.
func (c *Client) longPollTimeout() time.Duration {
	if limit := c.cfg.HTTP.Timeout; limit > 0 {
		return min(blockFor, limit/2)
	}

	return blockFor
}
