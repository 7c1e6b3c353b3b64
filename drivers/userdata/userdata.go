// Package userdata renders what cloud-init gets on a cloud, where user data is the only way into a new machine.
package userdata

import (
	"bytes"
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/drivers"
)

// The files of distribution and platform from which user data is rendered.
const (
	File          = "user-data"
	FirstBootFile = "first-boot.fmt"
)

//go:embed first-boot.fmt
var firstBoot string

// PlatformFiles returns the templates for a driver's Defaults.
func PlatformFiles() map[string][]byte { return map[string][]byte{FirstBootFile: []byte(firstBoot)} }

// Render returns the user data of a machine, which is secret: the file of its distribution, or else that of its
// platform. A copy, whose image has the identity of another machine, gets both.
func Render(ctx context.Context, s drivers.Spec, isCopy bool) ([]byte, error) {
	if s.Distribution == nil || !slices.Contains(s.Distribution.Files, File) {
		return s.Render(ctx, drivers.OfPlatform, FirstBootFile, nil)
	}

	own, err := s.Render(ctx, drivers.OfDistribution, File, nil)
	if err != nil || !isCopy {
		return own, err
	}

	script, err := s.Render(ctx, drivers.OfPlatform, FirstBootFile, nil)
	if err != nil {
		return nil, err
	}

	return multipart(script, own), nil
}

// multipart returns the same message for the same parts, since a repeated call must be equal to the first. cloud-init
// finds the type of a plain part from its first line.
func multipart(parts ...[]byte) []byte {
	boundary := fmt.Sprintf("=%.12x", sha256.Sum256(bytes.Join(parts, nil)))
	message := fmt.Appendf(nil, "Content-Type: multipart/mixed; boundary=%q\nMIME-Version: 1.0\n", boundary)
	for _, part := range parts {
		message = fmt.Appendf(message,
			"\n--%s\nContent-Type: text/plain; charset=utf-8\nContent-Transfer-Encoding: base64\n\n%s\n",
			boundary, base64.StdEncoding.EncodeToString(part))
	}

	return fmt.Appendf(message, "\n--%s--\n", boundary)
}
