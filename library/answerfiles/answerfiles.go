// Package answerfiles provides the default templates for unattended installation, such as kickstart and preseed files.
// A new distribution starts with the template for its flavor.
package answerfiles

import (
	"embed"
	"encoding/json"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

//go:embed templates
var templates embed.FS

// ForFlavor returns the answer file template for a flavor such as "debian", along with the parameters that the template
// refers to. Both results are nil for an unknown flavor.
func ForFlavor(flavor string) (content []byte, used []model.Parameter) {
	name := map[string]string{
		"almalinux":  "kickstart",
		"rocky":      "kickstart",
		"centos":     "kickstart",
		"fedora":     "kickstart",
		"debian":     "preseed.cfg",
		"opensuse":   "autoinst.xml",
		"ubuntu":     "autoinstall.yaml",
		"cloud-init": "cloud-init.yaml",
		"windows":    "windows.ps1",
	}[flavor]

	// An unknown flavor has an empty name, so there is no such file.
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

// parameters returns the parameters that any of the answer files use. Their patterns reject characters that would let a
// value break out of its line or quotes in the rendered file.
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

	// The empty default tells the driver for physical servers that nobody has chosen a disk.
	disk := parameter(model.InstallDisk, "Disk", "", strings.Replace(word, "]+$", "]*$", 1),
		"The disk that the installer erases; required for physical servers, and otherwise /dev/vda")
	disk.Value = model.ToJSON("")

	return []model.Parameter{
		disk,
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
