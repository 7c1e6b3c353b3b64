package seal

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode/utf8"

	"filippo.io/age"
)

// A sealed setting has the form GENERATION.BASE64. The base64 part is an age file that contains zero bytes as padding,
// the path of the setting, a zero byte, and the value.

// MaxSetting is the size of the largest value that can be sealed, in bytes.
const MaxSetting = 64 << 10

// paddingBlock hides the length of a password from the readers of its sealed form. The value and its padding together
// are a multiple of this many bytes.
const paddingBlock = 64

// The errors that OpenSetting returns. They reveal nothing about the value.
var (
	ErrNotSealed  = errors.New("this is not a sealed value, or it is incomplete")
	ErrOtherKey   = errors.New("it was sealed for another organization, or it was changed")
	ErrOtherPlace = errors.New("it was sealed for another level or key")
)

// SettingRecipient returns the age public key with which users seal settings. The key is derived from the
// organization's secret and the generation of its keys.
func SettingRecipient(secret []byte, generation uint64) (string, error) {
	id, err := settingIdentity(secret, generation)
	if err != nil {
		return "", err
	}

	return id.Recipient().String(), nil
}

func settingIdentity(secret []byte, generation uint64) (*age.X25519Identity, error) {
	mac := hmac.New(sha256.New, secret)
	mac.Write(binary.BigEndian.AppendUint64([]byte("key for sealed settings "), generation))
	id, err := age.ParseX25519Identity(strings.ToUpper(bech32("age-secret-key-", mac.Sum(nil))))
	if err != nil {
		return nil, fmt.Errorf("derive the key for sealed settings: %w", err)
	}

	return id, nil
}

// SealSetting encrypts a setting's value to the public key recipient, which belongs to the given key generation. path
// identifies the setting by its owner's ID and its key. It is encrypted along
// with the value, so that nobody can copy the result to another setting and read it there.
func SealSetting(recipient string, generation uint64, path, value string) (string, error) {
	to, err := age.ParseX25519Recipient(recipient)
	if err != nil {
		return "", fmt.Errorf("read the public key: %w", err)
	}

	if len(value) > MaxSetting || !utf8.ValidString(value) {
		return "", fmt.Errorf("the value must be UTF-8 text of at most %d bytes: encode binary secrets with base64",
			MaxSetting)
	}

	padding := strings.Repeat("\x00", paddingBlock-len(value)%paddingBlock)

	var file bytes.Buffer
	w, err := age.Encrypt(&file, to)
	if err != nil {
		return "", fmt.Errorf("encrypt the value: %w", err)
	}

	_, err = io.WriteString(w, padding+path+"\x00"+value)
	if err := errors.Join(err, w.Close()); err != nil {
		return "", fmt.Errorf("encrypt the value: %w", err)
	}

	return strconv.FormatUint(generation, 10) + "." + base64.RawURLEncoding.EncodeToString(file.Bytes()), nil
}

// OpenSetting decrypts text, which SealSetting produced for the setting at path. It tries the key derived from each of
// the organization's secrets, and ignores white space in text. It returns ErrNotSealed for malformed text, ErrOtherKey
// if no key matches, and ErrOtherPlace if the value was sealed for a different path.
func OpenSetting(secrets [][]byte, path, text string) (string, error) {
	// text has the form GENERATION.BASE64. The generation selects the derived key, and the rest is an age file.
	number, encoded, _ := strings.Cut(strings.Join(strings.Fields(text), ""), ".")
	generation, errNumber := strconv.ParseUint(number, 10, 64)
	file, err := base64.RawURLEncoding.DecodeString(encoded)
	header, _, _ := bytes.Cut(file, []byte("\n---"))

	// Require exactly one recipient. Each recipient costs a key exchange, so a hostile file with many would waste CPU.
	if errNumber != nil || err != nil || len(file) > 2*MaxSetting || bytes.Count(header, []byte("\n-> ")) != 1 {
		return "", ErrNotSealed
	}

	var ids []age.Identity
	for _, secret := range secrets {
		id, err := settingIdentity(secret, generation)
		if err != nil {
			return "", err
		}

		ids = append(ids, id)
	}

	r, err := age.Decrypt(bytes.NewReader(file), ids...)
	if err != nil {
		return "", ErrOtherKey
	}

	plain, err := io.ReadAll(r)
	if err != nil || !utf8.Valid(plain) {
		return "", ErrNotSealed
	}

	// The plaintext starts with the setting's path, so that a sealed value cannot be copied to another setting.
	value, ok := strings.CutPrefix(strings.TrimLeft(string(plain), "\x00"), path+"\x00")
	if !ok {
		return "", ErrOtherPlace
	}

	return value, nil
}

// bech32 encodes data in the Bech32 format (BIP 173) with a human-readable prefix. The age library accepts private keys
// only in this format, and doesn't export its encoder.
func bech32(prefix string, data []byte) string {
	// The checksum also covers the prefix: the high bits of its characters, a zero, and then the low bits.
	var values []byte // of five bits each
	for _, c := range []byte(prefix) {
		values = append(values, c>>5)
	}

	values = append(values, 0)
	for _, c := range []byte(prefix) {
		values = append(values, c&31)
	}

	// Split the data into groups of five bits. The extra zero byte allows reading two bytes at the last position.
	start := len(values)
	padded := append(bytes.Clone(data), 0)
	for bit := 0; bit < 8*len(data); bit += 5 {
		values = append(values, byte(binary.BigEndian.Uint16(padded[bit/8:])>>(11-bit%8)&31))
	}

	// Compute the BCH checksum over all values, followed by six zeros that the checksum then replaces.
	sum := uint32(1)
	for _, v := range append(bytes.Clone(values), make([]byte, 6)...) {
		top := sum >> 25
		sum = sum&0x1ffffff<<5 ^ uint32(v)
		for i, generator := range []uint32{0x3b6a57b2, 0x26508e6d, 0x1ea119fa, 0x3d4233dd, 0x2a1462b3} {
			sum ^= top >> i & 1 * generator
		}
	}

	for shift := 25; shift >= 0; shift -= 5 {
		values = append(values, byte((sum^1)>>shift&31))
	}

	text := []byte(prefix + "1")
	for _, v := range values[start:] {
		text = append(text, "qpzry9x8gf2tvdw0s3jn54khce6mua7l"[v])
	}

	return string(text)
}
