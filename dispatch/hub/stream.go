package hub

import (
	"context"
	"errors"
)

// errHandedOver ends the hub's part in a connection that stays open.
var errHandedOver = errors.New("the connection is a stream")

// handOver passes the connection to Config.Stream. It returns errHandedOver if that has accepted it.
func (c *conn) handOver(ctx context.Context) error {
	if err := c.hub.cfg.Stream(ctx, c.nc); err != nil {
		return err
	}

	c.hub.removeConn(c)
	return errHandedOver
}
