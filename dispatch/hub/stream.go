package hub

import (
	"context"
	"crypto/tls"
	"errors"
	"slices"

	"github.com/muster-hq/muster/dispatch/wire"
)

// errHandedOver ends the hub's part in a connection that stays open.
var errHandedOver = errors.New("the connection is a stream")

// withStreams returns TLS settings that also accept wire.StreamProtocol. Other clients get no list of protocols, since TLS would
// refuse those that name another one.
func withStreams(config *tls.Config) *tls.Config {
	both, streams := config.Clone(), config.Clone()
	streams.NextProtos = []string{wire.StreamProtocol}
	both.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if slices.Contains(hello.SupportedProtos, wire.StreamProtocol) {
			return streams, nil
		}
		return config, nil
	}
	return both
}

// handOver passes the connection to Config.Stream. It returns errHandedOver if that has accepted it.
func (c *conn) handOver(ctx context.Context) error {
	if err := c.hub.cfg.Stream(ctx, c.nc); err != nil {
		return err
	}
	c.hub.removeConn(c)
	return errHandedOver
}
