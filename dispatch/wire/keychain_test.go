package wire

import (
	"crypto/ed25519"
	"errors"
	"strings"
	"testing"
	"time"
)

// rotatedAgents returns an agent before each of its rotations, and after the last.
func rotatedAgents(rotations int) []Agent {
	all := []Agent{{ID: strings.Repeat("a", 32), Key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}}
	for range rotations {
		last := all[len(all)-1]
		public, key, _ := ed25519.GenerateKey(nil)
		all = append(all, Agent{ID: last.ID, Key: key, Chain: last.Chain.Extend(last.Key, public)})
	}

	return all
}

func TestLoginNeedsTheRecordedKeyOrASuccessor(t *testing.T) {
	t.Parallel()
	all := rotatedAgents(maxLinks + 1)
	now := time.Now()
	user := "agent." + all[0].ID
	for signer, a := range all {
		login, err := a.SignLogin(user, 1<<63, now)
		if err != nil {
			t.Fatal(err)
		}

		for recorded := range all {
			_, err := VerifyLogin(user, login, pubOf(all[recorded].Key), now, time.Minute)
			if want := recorded <= signer && signer-recorded <= maxLinks; (err == nil) != want {
				t.Errorf("signed with key %d while key %d is recorded: %v", signer, recorded, err)
			}
		}
	}
}

func TestThiefOfAReplacedKeyCannotNameASuccessor(t *testing.T) {
	t.Parallel()
	all := rotatedAgents(1)
	public, own, _ := ed25519.GenerateKey(nil)
	for name, thief := range map[string]Agent{
		"the old key with the real chain": {Key: all[0].Key, Chain: all[1].Chain},
		"a fork":                          {Key: own, Chain: all[0].Chain.Extend(all[0].Key, public)},
		"a link after the real chain":     {Key: own, Chain: all[1].Chain.Extend(all[0].Key, public)},
		"a link that signs itself":        {Key: own, Chain: all[1].Chain.Extend(own, public)},
	} {
		data, err := thief.Sign(KindPresence, Presence{})
		if err == nil {
			_, err = OpenFromAgent(data, KindPresence, pubOf(all[1].Key), &Presence{})
		}

		if !errors.Is(err, ErrSignature) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzKeyChain(f *testing.F) {
	all := rotatedAgents(2)
	f.Add([]byte(all[2].Chain))
	f.Fuzz(func(t *testing.T, chain []byte) {
		if last := pubOf(all[2].Key); !KeyChain(chain).follow(last).Equal(last) {
			t.Error("a key that has signed nothing has a successor")
		}
	})
}
