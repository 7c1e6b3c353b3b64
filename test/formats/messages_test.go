package formats

import (
	"bytes"
	"crypto/ecdh"
	"crypto/hpke"
	"encoding/json"
	"slices"
	"testing"

	"golang.org/x/crypto/chacha20poly1305"
)

func readMessages(t *testing.T, dir string) (messages []Message) {
	t.Helper()
	must(t, json.Unmarshal(readFile(t, dir, MessagesFile), &messages))
	return messages
}

func TestRecordedMessagesAreRead(t *testing.T) {
	t.Parallel()
	p, err := newParties()
	must(t, err)

	forEachRelease(t, func(t *testing.T, dir string) {
		for _, message := range readMessages(t, dir) {
			body, err := p.open(message.Kind, message.Envelope)
			if err != nil {
				t.Errorf("the format of the message %s has changed, so released programs are cut off: %v", message.Kind, err)
				continue
			}

			got, err := json.Marshal(body)
			must(t, err)

			var want bytes.Buffer
			must(t, json.Compact(&want, message.Body))
			if string(got) != want.String() {
				t.Errorf("the format of the message %s has changed:\ngot  %s\nwant %s", message.Kind, got, &want)
			}
		}
	})
}

// Code that reads the old envelope but writes a new one would cut off released programs just the same.
func TestMessagesAreWrittenAsRecorded(t *testing.T) {
	t.Parallel()
	p, err := newParties()
	must(t, err)

	forEachRelease(t, func(t *testing.T, dir string) {
		for _, message := range readMessages(t, dir) {
			body := messageKinds()[message.Kind].body
			must(t, json.Unmarshal(message.Body, body))
			envelope, err := p.seal(message.Kind, body)
			must(t, err)

			got := withoutRandomness(t, p, message, envelope)
			want := withoutRandomness(t, p, message, message.Envelope)
			if !bytes.Equal(got, want) {
				t.Errorf("the format of the message %s has changed:\ngot  %q\nwant %q", message.Kind, got, want)
			}
		}
	})
}

// withoutRandomness returns an envelope with its ciphertext replaced by the plaintext.
func withoutRandomness(t *testing.T, p *parties, message Message, envelope []byte) []byte {
	t.Helper()
	line, sealed, _ := bytes.Cut(envelope, []byte("\n"))
	context := "muster-sealed-v1\x00" + string(message.Kind) + "\x00" + p.agent.ID + "\x00"
	switch messageKinds()[message.Kind].protection {
	case sealedForAgent:
		return slices.Concat(line, decrypt(t, p.agent.SealingKeys[0], context+"to agent\x00", sealed))
	case sealedByAgent:
		// The first line has the agent's signature of a random key.
		_, body, _ := bytes.Cut(decrypt(t, p.orchestrator.SealingKeys[0], context+"from agent\x00", sealed), []byte("\n"))
		return slices.Concat(line, body)
	}

	return envelope
}

// decrypt does what version 0.1.0 does. It must never share code with the package wire.
func decrypt(t *testing.T, key *ecdh.PrivateKey, context string, sealed []byte) []byte {
	t.Helper()
	const info = "muster-message-key-v1"
	if len(sealed) < 56 {
		t.Fatalf("the format of the envelope has changed: %d bytes follow its first line", len(sealed))
	}

	private, err := hpke.NewDHKEMPrivateKey(key)
	must(t, err)
	recipient, err := hpke.NewRecipient(sealed[:32:32], private, hpke.HKDFSHA256(), hpke.ExportOnly(), []byte(info))
	must(t, err)
	secret, err := recipient.Export(info, chacha20poly1305.KeySize)
	must(t, err)
	aead, err := chacha20poly1305.NewX(secret)
	must(t, err)

	text, err := aead.Open(nil, sealed[32:56], sealed[56:], []byte(context))
	if err != nil {
		t.Fatalf("the format of the envelope has changed, so released programs can't decrypt it: %v", err)
	}

	return text
}
