// Package answerfiles has the templates with which distributions of each flavor begin.
package answerfiles

import (
	"embed"
	"encoding/json"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

//go:embed templates
var templates embed.FS

// Of returns the answer file of a flavor and the parameters that it uses, or nil for an unknown flavor.
func Of(flavor string) (content []byte, used []model.Parameter) {
	name := map[string]string{
		"centos":     "kickstart",
		"fedora":     "kickstart",
		"debian":     "preseed.cfg",
		"opensuse":   "autoinst.xml",
		"ubuntu":     "autoinstall.yaml",
		"cloud-init": "cloud-init.yaml",
		"windows":    "windows.ps1",
	}[flavor]

	content, err := templates.ReadFile("templates/" + name + ".fmt")
	if err != nil {
		return nil, nil
	}

	for _, p := range parameters() {
		if flavor == "cloud-init" && p.Key == "install_locale" {
			p.Value = model.ToJSON("C.UTF-8") // many images have no other
		}

		if strings.Contains(string(content), p.Key) {
			used = append(used, p)
		}
	}

	return content, used
}

// parameters returns the parameters of all answer files. Their patterns keep values within their lines and quotes.
func parameters() []model.Parameter {
	const (
		word = `{"type":"string","pattern":"^[A-Za-z0-9_./:@+-]+$"}`
		hash = `{"type":"string","secret":true,"pattern":"^([$][A-Za-z0-9./$=,]+)?$"}`
		text = `{"type":"string","secret":true,"pattern":"^[ -&(-;=?-~]*$"}`
		keys = `{"type":"string","pattern":"^[^'\"\\\\]*$"}`
	)
	parameter := func(key, name, value, schema, description string) model.Parameter {
		p := model.Parameter{Key: key, Name: name, Schema: json.RawMessage(schema), Description: description}
		if value != "" {
			p.Value = model.ToJSON(value)
		}

		return p
	}

	return []model.Parameter{
		parameter("install_disk", "Disk", "/dev/vda", word, "The disk that the installer erases and uses"),
		parameter("install_locale", "Locale", "en_US.UTF-8", word, "Language and encoding of the system"),
		parameter("install_keyboard", "Keyboard", "us", word, "Layout of the keyboard"),
		parameter("install_timezone", "Time zone", "UTC", word, "Such as Europe/Brussels"),
		parameter("root_password_hash", "Hash of the root password", "", hash,
			"As openssl passwd -6 prints it; without it, root has no password login"),
		parameter("root_ssh_keys", "SSH keys of root", "", keys, "Public keys, one on each line, without quotes"),
		parameter("administrator_password", "Password of the administrator", "", text,
			"In ASCII, without ' < >; without it, the account stays as the image has it"),
	}
}
