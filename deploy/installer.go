// Package deploy serves the agent's installation script and packages over HTTP. Its directory also holds the files that
// the packages are built from.
package deploy

import (
	"crypto/sha256"
	_ "embed"
	"fmt"
	"net/http"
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
}

// ValidateURL returns an error unless a URL is safe in a script. It refuses credentials, too.
func ValidateURL(url string) error {
	if !regexp.MustCompile(`^(http|amqp)s?://([\w.-]+|\[[0-9a-fA-F:.]+\])(:\d+)?(/[\w./%-]*)?$`).MatchString(url) {
		return fmt.Errorf("%q is not a plain address with a scheme, a host and a port", url)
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
	for _, url := range append([]string{i.Node}, i.Bus...) {
		if err := ValidateURL(url); err != nil {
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

// Line returns a one-line shell command that downloads the installation script, verifies its checksum, and runs it to
// enroll the machine.
func (i Installer) Line(how Enrollment) (string, error) {
	text, err := i.Script()
	if err != nil {
		return "", err
	}

	flags := "-fsS"
	if strings.HasPrefix(i.Node, "https:") {
		flags += "k" // the checksum authenticates the script, also if the machine does not know the node's CA
	}

	run := "MUSTER_ENROLL_TOKEN=" + how.Token + ` sh "$f"`
	if how.Token == "" {
		run = `sh "$f" --discover '` + strings.ReplaceAll(how.Discover, "'", `'\''`) + "' --trust " + how.Trust
	}

	return fmt.Sprintf(`(f=$(mktemp) && trap 'rm -f "$f"' EXIT && curl %s '%s/agent/install.sh' -o "$f" && `+
		`{ echo "%x  $f" | sha256sum -c >/dev/null 2>&1 || `+
		`! echo 'install.sh has changed and was not run: create a new line' >&2; } && `+
		`%s --bus '%s')`,
		flags, i.Node, sha256.Sum256([]byte(text)), run, strings.Join(i.Bus, "' --bus '")), nil
}

// ServeHTTP serves the files below /agent/: the installation script, the bus addresses, SHA256SUMS, and the packages
// that SHA256SUMS lists. None of them is secret, so it requires no authentication.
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
