package plan

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/sha512"

	"github.com/go-crypt/x/crypt"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// cryptAlphabet contains the valid characters of a crypt(5) salt.
const cryptAlphabet = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"

// cryptRounds is the default of SHA-crypt, which the hash omits.
const cryptRounds = 5000

// passwordHash returns the crypt(5) hash of a password that an application declares in plaintext. The salt is derived
// from user, password and the organization's secret key, so applying the same password again changes nothing, and the
// salt reveals nothing.
func passwordHash(r state.Reader, orgID, user, password string) (string, error) {
	key, ok := state.Get[model.OrgKey](r, orgID)
	if !ok {
		return "", model.Errorf(model.Internal, "the organization has no key to make a salt with")
	}

	mac := hmac.New(sha256.New, key.Seed)
	mac.Write([]byte("salt\x00" + user + "\x00" + password))
	salt := mac.Sum(nil)[:16]
	for i, b := range salt {
		salt[i] = cryptAlphabet[b&63]
	}

	return sha512Crypt(password, salt), nil
}

// sha512Crypt returns the hash in the format of /etc/shadow. A salt has at most 16 bytes.
func sha512Crypt(password string, salt []byte) string {
	return "$6$" + string(salt) + "$" + string(crypt.KeySHACrypt(sha512.New, []byte(password), salt, cryptRounds))
}
