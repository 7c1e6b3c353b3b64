package wire

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"testing"
)

func TestBoxOpensOnlyForItsAgentAndKind(t *testing.T) {
	for range 20 { // keys with either sign
		orgPublic, org, _ := ed25519.GenerateKey(nil)
		agentPublic, agent, _ := ed25519.GenerateKey(nil)
		_, other, _ := ed25519.GenerateKey(nil)
		box := func(own ed25519.PrivateKey, peer ed25519.PublicKey) *Box {
			b, err := NewBox(AgentID(agentPublic), own, peer)
			if err != nil {
				t.Fatal(err)
			}
			return b
		}
		var got string
		data, _ := box(agent, orgPublic).Seal(KindDocument, "confidential")
		if env, _ := parse(data); bytes.Contains(env.Body, []byte("confidential")) {
			t.Fatal("the body is not encrypted")
		}
		if err := box(org, agentPublic).Open(data, KindDocument, &got); err != nil || got != "confidential" {
			t.Fatalf("the organization reads %q, %v", got, err)
		}
		if err := box(other, orgPublic).Open(data, KindDocument, &got); !errors.Is(err, ErrSignature) {
			t.Fatalf("another agent: %v", err)
		}
		if err := box(agent, orgPublic).Open(data, KindCollect, &got); !errors.Is(err, ErrSignature) {
			t.Fatalf("a response as a request: %v", err)
		}
		if _, err := NewBox("", org, append([]byte{1}, make([]byte, 31)...)); err == nil {
			t.Fatal("the neutral point is accepted as a key")
		}
	}
}
