// Package deploy serves the agent's installation script and packages over HTTP. Its directory also holds the files that
// the packages are built from.
package deploy

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	_ "embed"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

//go:embed install.sh
var script string

// The definitions of the agent's service, which the script writes where no package has them.
var (
	//go:embed systemd/muster-agent.service
	systemdUnit string
	//go:embed init/openrc
	openRCScript string
	//go:embed init/sysv
	sysVScript string
)

// downloadTimeout is enough for a package at 64 kbit/s.
const downloadTimeout = 20 * time.Minute

// Installer installs agents from one node.
type Installer struct {
	Dir  string   // directory of the agent's packages, with the file SHA256SUMS
	Node string   // URL below which machines find /agent/
	Bus  []string // URLs of the bus
	// Hubs says that Bus lists the hubs of the current members. The script then asks for them, so that it stays the same
	// when members change.
	Hubs bool
	// CA is the fingerprint of the current bus CA.
	CA string
	// Key returns the key that signs the script for the lines that were created under a CA.
	Key func(ca string) (*ecdsa.PrivateKey, error)
}

// ValidateURL returns an error unless a URL is safe in a script. It refuses credentials, too.
func ValidateURL(address string) error {
	if !regexp.MustCompile(`^(http|amqp)s?://([\w.-]+|\[[0-9a-fA-F:.]+\])(:\d+)?(/[\w./%-]*)?$`).MatchString(address) {
		return fmt.Errorf("%q is not a plain address with a scheme, a host and a port", address)
	}

	return nil
}

// checksums returns the valid lines of SHA256SUMS.
func (i Installer) checksums() string {
	data, _ := os.ReadFile(filepath.Join(i.Dir, "SHA256SUMS")) // the script explains that there are no packages
	return strings.Join(regexp.MustCompile(`(?m)^[0-9a-f]{64}  \w[\w.-]*\n`).FindAllString(string(data), -1), "")
}

// HasPackages reports whether there is anything to install.
func (i Installer) HasPackages() bool { return i.checksums() != "" }

// Script returns install.sh. It contains the checksums of the packages, so its own checksum covers them.
func (i Installer) Script() (string, error) {
	for _, address := range append([]string{i.Node}, i.Bus...) {
		if err := ValidateURL(address); err != nil {
			return "", err
		}
	}

	bus := strings.Join(i.Bus, " ")
	if i.Hubs {
		bus = ""
	}

	return strings.NewReplacer("@NODE@", i.Node, "@BUS@", bus, "@CHECKSUMS@", i.checksums(),
		"@SYSTEMD@\n", systemdUnit, "@OPENRC@\n", openRCScript, "@SYSV@\n", sysVScript).Replace(script), nil
}

// Enrollment says how a machine joins: with the text of an enrollment token, or else with the agent's settings discover
// and trust.
type Enrollment struct{ Token, Discover, Trust string }

// Line returns a one-line shell command that downloads the installation script, verifies it, and runs it to enroll the
// machine. The command accepts today's script by its checksum, and the script of any later version by its signature.
// Only the signature needs OpenSSL, which minimal systems lack.
//
// The signature covers a nonce, so that nobody can replay an earlier version's script. The command also names the node,
// because anybody can have a script signed for another Host header.
func (i Installer) Line(how Enrollment) (string, error) {
	text, err := i.Script()
	if err != nil {
		return "", err
	}

	key, err := i.Key(i.CA)
	if err != nil {
		return "", err
	}

	public, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		return "", err
	}

	flags := "-fsS"
	if strings.HasPrefix(i.Node, "https:") {
		flags += "k" // the line authenticates the script, even if the machine does not know the node's CA
	}

	run := "MUSTER_ENROLL_TOKEN=" + how.Token + ` sh "$d/install.sh"`
	if how.Token == "" {
		run = `sh "$d/install.sh" --discover '` + strings.ReplaceAll(how.Discover, "'", `'\''`) + "' --trust " + how.Trust
	}

	download := fmt.Sprintf(`curl %s '%s/agent/install.sh`, flags, i.Node)
	return fmt.Sprintf(`(d=$(mktemp -d) && trap 'rm -rf "$d"' EXIT && %[1]s' -o "$d/install.sh" && `+
		`{ echo "%[2]x  $d/install.sh" | sha256sum -c >/dev/null 2>&1 || `+
		`{ n=$(openssl rand -hex 16) && %[1]s.sig?ca=%[3]s&nonce='"$n" -o "$d/sig" && `+
		`echo %[4]s | base64 -d >"$d/key" && echo "$n" | cat - "$d/install.sh" | `+
		`openssl dgst -sha256 -keyform DER -verify "$d/key" -signature "$d/sig" >/dev/null; } || `+
		`! echo 'install.sh could not be verified and was not run: install openssl, or create a new line' >&2; } && `+
		`%[5]s --node '%[6]s' --bus '%[7]s')`,
		download, sha256.Sum256([]byte(text)), i.CA, base64.StdEncoding.EncodeToString(public),
		run, i.Node, strings.Join(i.Bus, "' --bus '")), nil
}

// serveSignature responds with the signature of a line with the query's nonce, followed by a script. It has the format
// of openssl dgst.
func (i Installer) serveSignature(w http.ResponseWriter, query url.Values, text string) {
	key, err := i.Key(query.Get("ca"))
	if err != nil {
		http.Error(w, "this node has no key for that line: create a new line", http.StatusNotFound)
		return
	}

	// Without escaping, a line break in the nonce would add the caller's commands to the script.
	digest := sha256.Sum256([]byte(url.QueryEscape(query.Get("nonce")) + "\n" + text))
	signature, _ := ecdsa.SignASN1(rand.Reader, key, digest[:]) // the key is valid, and rand.Reader never fails
	_, _ = w.Write(signature)
}

// ServeHTTP serves the files below /agent/: the installation script and its signature, the bus addresses, SHA256SUMS,
// and the packages that SHA256SUMS lists. None of them is secret, so it requires no authentication. Stored lines depend
// on the first two paths, and on the script's options.
func (i Installer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	text, err := i.Script()
	switch name := strings.TrimPrefix(r.URL.Path, "/agent/"); {
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "use GET", http.StatusMethodNotAllowed)
	case err != nil:
		// Don't echo the invalid address, because the response may be piped into a shell.
		http.Error(w, "the Host header or a configured address is invalid", http.StatusBadRequest)
	case name == "install.sh":
		fmt.Fprint(w, text)
	case name == "install.sh.sig":
		i.serveSignature(w, r.URL.Query(), text)
	case name == "bus":
		fmt.Fprintln(w, strings.Join(i.Bus, "\n"))
	case name == "SHA256SUMS":
		fmt.Fprint(w, i.checksums())
	case strings.Contains(i.checksums(), "  "+name+"\n"):
		// Allow time for slow downloads. If this fails, the server's default deadline applies.
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(downloadTimeout))
		http.ServeFile(w, r, filepath.Join(i.Dir, name))
	default:
		http.Error(w, "no such file: there are /agent/install.sh and the files that /agent/SHA256SUMS lists",
			http.StatusNotFound)
	}
}
