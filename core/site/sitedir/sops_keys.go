package sitedir

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

var (
	vaultAddress = regexp.MustCompile(`^https?://[\w.:\[\]-]+/?$`)
	vaultEngine  = regexp.MustCompile(`^\w[\w.-]*(/\w[\w.-]*)*$`)
	vaultKeyName = regexp.MustCompile(`^\w[\w.-]*$`)
)

// checkVaultKeys returns the addresses of the Vault servers in a SOPS file, or an error if a key could be anything but
// a transit key. SOPS writes to ADDRESS/v1/ENGINE/decrypt/NAME with the user's token, so a name such as ../../sys/seal
// would let the file's author call any endpoint.
func checkVaultKeys(content []byte) (addresses []string, err error) {
	// Decode the file as SOPS does, so that tags and aliases can't disguise a field.
	var doc any
	if yaml.Unmarshal(content, &doc) != nil {
		return nil, errors.New("SOPS can't read this file: restore it, and change it with sops edit")
	}

	metadata := findFields(doc, "sops")
	for field, pattern := range map[string]*regexp.Regexp{
		"vault_address": vaultAddress, "engine_path": vaultEngine, "key_name": vaultKeyName,
	} {
		for _, value := range findFields(metadata, field) {
			if !pattern.MatchString(fmt.Sprint(value)) {
				return nil, fmt.Errorf("its %s could misuse your Vault token: restore the file, and don't run sops on it", field)
			}
		}
	}

	for _, address := range findFields(metadata, "vault_address") {
		addresses = append(addresses, fmt.Sprint(address))
	}

	return addresses, nil
}

// findFields returns the values of all fields with a name, at any depth. Like SOPS, it ignores the case of letters.
func findFields(value any, name string) (found []any) {
	// The type of a decoded mapping depends on the types of its keys.
	container := reflect.ValueOf(value)
	if container.Kind() != reflect.Map && container.Kind() != reflect.Slice {
		return nil
	}

	for key, child := range container.Seq2() {
		if strings.EqualFold(fmt.Sprint(key), name) {
			found = append(found, child.Interface())
		}

		found = append(found, findFields(child.Interface(), name)...)
	}

	return found
}
