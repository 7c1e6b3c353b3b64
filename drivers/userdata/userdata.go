// Package userdata renders the cloud-init user data for a new machine. On a cloud platform, user data is the only way
// to deliver the agent's enrollment token.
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

// Render returns a machine's user data, which is secret. It renders the distribution's user-data file if there is one,
// and the platform's first-boot script otherwise. isCopy means that the image was created from another machine and
// still has its identity. Such a machine gets both files, as a multipart message.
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

// multipart combines parts into a MIME message. The boundary is derived from the content, because a repeated request
// must be identical to the first. cloud-init detects the type of each part from its first line.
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
