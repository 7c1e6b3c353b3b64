package wire

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"strconv"
	"time"
)

// Repeat stands for a heartbeat that differs from the previous one of its connection only in its age. An embedded hub
// sends the leader a JSON list of them in place of the heartbeats. The leader returns those whose heartbeat it lacks.
type Repeat struct {
	Agent  string        `json:"agent"`
	Digest string        `json:"digest"` // see PeekHeartbeat
	Age    time.Duration `json:"age"`    // Presence.Age
}

// PeekHeartbeat returns the age in a heartbeat, and a digest of the heartbeat without its age and signature. Two
// heartbeats with the same digest therefore report the same status. Nothing is verified. The digest is "" if data is
// not a heartbeat.
func PeekHeartbeat(data []byte) (digest string, age time.Duration) {
	env, err := parse(data)
	if err != nil || env.Kind != KindPresence {
		return "", 0
	}

	before, rest, _ := bytes.Cut(env.Body, []byte(`"age":`)) // quotes within strings are escaped
	after := bytes.TrimLeft(rest, "0123456789")
	n, _ := strconv.ParseInt(string(rest[:len(rest)-len(after)]), 10, 64) // 0 if there is none
	sum := sha256.Sum256(bytes.Join([][]byte{before, after, []byte(env.Key), env.Chain}, []byte{0}))
	return hex.EncodeToString(sum[:16]), time.Duration(n)
}
