package simulate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"image"
	"image/draw"
	"image/png"
	"io"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/internal/sleep"
)

// Output implements drivers.Outputter: a machine prints a banner, and a line when it stops.
func (d *Driver) Output(ctx context.Context, c drivers.Call, w io.Writer) error {
	m, err := d.Status(ctx, c)
	if err != nil || m.State != drivers.Running {
		return errors.Join(err, errors.New("the machine is not running"))
	}

	const banner = "Simulated machine %[1]s\r\neth0: %[2]s\r\n" +
		"Started muster-agent.service - Muster agent.\r\n\r\n%[1]s login: "
	_, err = fmt.Fprintf(w, banner, m.Properties["hostname"], m.Properties["ip.eth0"])
	for err == nil && (m.State == drivers.Running || m.State == drivers.Paused) {
		if !sleep.For(ctx, 500*time.Millisecond) {
			return nil
		}

		m, err = d.Status(ctx, c)
	}

	if err != nil {
		return err
	}

	_, err = io.WriteString(w, "\r\nreboot: Power down\r\n")
	return err
}

// Screen implements drivers.Screener. It returns an empty text screen with a cursor.
func (d *Driver) Screen(_ context.Context, c drivers.Call) ([]byte, error) {
	if d.machine(c.Key) == nil {
		return nil, drivers.Final(errors.New("there is no such machine"))
	}

	screen := image.NewGray(image.Rect(0, 0, 720, 400))
	draw.Draw(screen, image.Rect(0, 14, 9, 16), image.White, image.Point{}, draw.Src)
	var out bytes.Buffer
	err := png.Encode(&out, screen)
	return out.Bytes(), err
}
