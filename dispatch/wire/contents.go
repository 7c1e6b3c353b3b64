package wire

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
)

// MaxContents is the maximum size in bytes of the data in one Contents message, and MaxIncluded of the data in an
// order.
const (
	MaxContents = 1 << 20
	MaxIncluded = 64 << 10
)

// Fetch requests contents that the steps of an order need and the agent lacks. It is repeated until they have arrived.
// An unknown order is answered, too, with Closed: after a risky change the agent names a random one to get a fresh,
// signed response.
type Fetch struct {
	Agent   string    `json:"agent"`
	Order   string    `json:"order"`
	Missing []Missing `json:"missing"` // the most urgent first; at most MaxMissing
}

// MaxMissing is the maximum length of Fetch.Missing.
const MaxMissing = 1000

// Missing names a file or catalog that the agent lacks, completely or from an offset on.
type Missing struct {
	Digest string `json:"digest"`
	Offset int64  `json:"offset,omitempty"` // the agent has the bytes before it
}

// Contents answers a Fetch with as much as fits into one message. The agent requests the rest again.
type Contents struct {
	Agent    string    `json:"agent"`
	Order    string    `json:"order"`
	Contents []Content `json:"contents,omitempty"`
	// Closed, if set, is the reason why the order can no longer be carried out. Its steps end with this error.
	Closed string `json:"closed,omitempty"`
}

// Content is all or part of a file or catalog. The agent verifies it by its digest, so it may come from any source.
type Content struct {
	Digest string `json:"digest"` // SHA-256 of the whole content in hexadecimal
	Offset int64  `json:"offset,omitempty"`
	Size   int64  `json:"size"` // of the whole content in bytes
	Data   []byte `json:"data"`
}

// Digest returns the SHA-256 of data in hexadecimal, which identifies files and catalogs.
func Digest(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// WholeContent returns data as one Content.
func WholeContent(data []byte) Content {
	return Content{Digest: Digest(data), Size: int64(len(data)), Data: data}
}

// CheckDigest returns ErrMalformed unless a string is a digest. Agents use digests as names of files.
func CheckDigest(text string) error {
	if !isSHA256(text) {
		return fmt.Errorf("%w: %.80q is not a SHA-256 in hexadecimal", ErrMalformed, text)
	}

	return nil
}
