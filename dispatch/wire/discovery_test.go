package wire

import (
	"crypto/ed25519"
	"errors"
	"regexp"
	"strings"
	"testing"
)

func TestTrustCarriesCAAndKeyOfOrganization(t *testing.T) {
	for _, ca := range []string{"", strings.Repeat("ab", 32)} {
		want := testToken()
		want.CA = ca
		want.Generation = 7
		got, err := DiscoveryToken("acme/Prod").WithTrust(want.Trust())
		if err != nil || got.CA != ca || !got.Trusted().Equal(want.Trusted()) || got.validate() != nil || !got.IsDiscovery() {
			t.Errorf("%q gives %+v, %v", want.Trust(), got, err)
		}

		if _, err := got.WithTrust(want.Trust()[:40]); !errors.Is(err, ErrMalformed) {
			t.Errorf("a part of a fingerprint: %v", err)
		}
	}
}

func TestCodeHasThreeGroupsWithoutConfusableLetters(t *testing.T) {
	if code := Code(testToken().Key); !regexp.MustCompile(
		`^[0-9A-HJKMNP-TV-Z]{4}(-[0-9A-HJKMNP-TV-Z]{4}){2}$`).MatchString(code) {
		t.Error(code)
	}
}

func FuzzDiscovery(f *testing.F) {
	introduction, err := SignIntroduction(testToken().PrivateKey(), 3)
	if err != nil {
		f.Fatal(err)
	}

	f.Add(introduction)
	f.Add([]byte(testToken().Trust()))
	f.Fuzz(func(t *testing.T, data []byte) {
		if keys, err := OpenIntroduction(data); err == nil && len(keys.Signing) != ed25519.PublicKeySize {
			t.Errorf("an introduction has the key %x", keys.Signing)
		}

		if token, err := DiscoveryToken("a/b").WithTrust(string(data)); err == nil && token.validate() != nil {
			t.Errorf("%q gives an invalid token", data)
		}
	})
}
