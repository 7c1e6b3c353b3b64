package serve

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/deploy"
	"github.com/muster-hq/muster/fsm/model"
)

const (
	agentPackagesDir  = "/usr/share/muster/agent"
	agentPackagesHelp = "`directory` with the packages and binaries that install and upgrade agents; the server's " +
		"package includes them, and make packages builds them in dist/agent"
)

func (c *config) checkPublicBus() error {
	for _, address := range list(c.PublicBusURL) {
		if !strings.HasPrefix(address, "amqp") || deploy.ValidateURL(address) != nil {
			return errors.New(
				"--public-bus-url: specify addresses without a user, like amqps://muster.example.org:5671, separated by commas")
		}
	}

	return nil
}

// installs works out the addresses at which new machines reach this cluster, and serves the install script and agent
// packages under /agent/.
type installs struct {
	cfg     config
	api     string // address of the listener
	hub     string // likewise; "" with an external broker
	https   bool
	members func() []cluster.Member
	ca      func() string // fingerprint of the current bus CA
	key     func(ca string) (*ecdsa.PrivateKey, error)
}

func (m *server) installs(n *cluster.Node) installs {
	in := installs{cfg: m.cfg, api: m.httpLn.Addr().String(), https: m.pair != nil, members: n.Members}
	in.ca = func() string { return cluster.BusFingerprint(n.Local()) }
	in.key = func(ca string) (*ecdsa.PrivateKey, error) { return cluster.InstallKey(n.Local(), ca) }
	if m.cfg.Bus == "" {
		in.hub = m.busLn.Addr().String()
	}

	return in
}

// handler serves /agent/, and passes other requests on.
func (in installs) handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/agent/") {
			in.installer(r, r.Host).ServeHTTP(w, r)
			return
		}

		next.ServeHTTP(w, r)
	})
}

// line implements api.Config.InstallLine.
func (in installs) line(r *http.Request, token string) (line string, warnings []string) {
	return in.lineFor(r, deploy.Enrollment{Token: token})
}

// lineFor returns the shell command that a user pastes on a new machine to install and enroll an agent. r is the user's
// request, from which the node's address is taken. warnings lists reasons why the command may not work. If no command
// can be built, line is empty and warnings says why.
func (in installs) lineFor(r *http.Request, how deploy.Enrollment) (line string, warnings []string) {
	address := r.Host
	if isLocalHost(hostOf(address)) { // the caller is on the node, but the new machine is not
		address = net.JoinHostPort(in.ownHost(in.api), portOf(in.api))
	}

	installer := in.installer(r, address)

	// cfg.scratch is the data directory of "muster dev", and is empty on a real server. That command usually has no agent
	// packages, so offer a local simulated agent instead.
	if in.cfg.scratch != "" && !installer.HasPackages() {
		_, bus := in.addresses()
		return scratchLine(in.cfg.scratch, bus, how), []string{
			"this server has no agent packages, so the line runs an agent on its own machine until Ctrl-C. " +
				"Its files are below " + in.cfg.scratch + "/agent-*/root",
		}
	}

	line, err := installer.Line(how)
	if err != nil {
		return "", []string{"there is no line to paste, because " + err.Error() +
			": set --public-url and --public-bus-url on the nodes"}
	}

	if !installer.HasPackages() {
		warnings = append(warnings, "the line will fail, because the node has no agent packages: "+
			"install the server's package, or run make packages and start the node with --agent-packages dist/agent")
	}

	if slices.ContainsFunc(append(installer.Bus, installer.Node), isLocalURL) {
		warnings = append(warnings, "the line works only on the node's own machine: "+
			"let the node listen on another address than the loopback, or set --public-url and --public-bus-url")
	}

	return line, warnings
}

// scratchLine returns the shell command that runs an agent on a new directory below dir. It needs no root and installs
// nothing.
func scratchLine(dir string, bus []string, how deploy.Enrollment) string {
	prepare := `echo ` + shellQuote(how.Token) + ` > "$d/token" && `
	flags := ` --token-file "$d/token"`
	if how.Token == "" {
		prepare = ""
		flags = " --discover " + shellQuote(how.Discover) + " --trust " + shellQuote(how.Trust)
	}

	line := `(d=$(mktemp -d ` + shellQuote(dir+"/agent-XXXXXX") + `) && ` + prepare +
		`exec ` + shellQuote(agentProgram()) + " run"
	for _, address := range bus {
		line += " --bus " + shellQuote(address)
	}

	return line + flags + ` --state "$d/state" --root "$d/root" --simulate --name "${d##*/}")`
}

// addresses returns the URLs of node and bus for machines that drivers create.
func (in installs) addresses() (node string, bus []string) {
	direct := &http.Request{}
	if in.https {
		direct.TLS = &tls.ConnectionState{}
	}

	i := in.installer(direct, net.JoinHostPort(in.ownHost(in.api), portOf(in.api)))
	return i.Node, i.Bus
}

// installer returns the installer for machines that reach the REST API at address, using the same scheme as r.
// --public-url overrides the API's URL. The bus URLs come from --public-bus-url, or else --bus, or else the embedded
// hubs of all members.
func (in installs) installer(r *http.Request, address string) deploy.Installer {
	scheme := "http://"
	port := "80"
	if r.TLS != nil {
		scheme = "https://"
		port = "443"
	}

	// Normalize the address to the Host header that curl will send, so that the script and its checksum are the same
	// when the machine downloads it.
	address = strings.TrimSuffix(strings.ToLower(address), ":"+port)
	publicRoot := strings.TrimSuffix(strings.TrimRight(in.cfg.PublicURL, "/"), "/api")
	installer := deploy.Installer{
		Dir:  in.cfg.AgentPackages,
		Node: cmp.Or(publicRoot, scheme+address),
		Bus:  list(in.cfg.PublicBusURL),
		CA:   in.ca(),
		Key:  in.key,
	}

	switch {
	case len(installer.Bus) > 0:
	case in.cfg.Bus != "":
		// Drop the server's credentials from the URL. checkBus has validated it.
		broker, _ := url.Parse(in.cfg.Bus)
		installer.Bus = []string{broker.Scheme + "://" + broker.Host + broker.EscapedPath()}
	default:
		hubHost := in.ownHost(in.hub)

		// If the client reached the API without a proxy, the host that it used also works for the hub. Behind NAT, the node's
		// own address wouldn't.
		direct := publicRoot == "" && r.Header.Get("X-Forwarded-For") == "" && cmp.Or(portOf(address), port) == portOf(in.api)
		if direct && hostOf(in.hub) == hostOf(in.api) {
			hubHost = hostOf(address)
		}

		installer.Bus = in.hubs(hubHost)
		installer.Hubs = true
	}

	return installer
}

// hubs returns the URLs of all members' hubs, using ownHost for this node. It assumes that every hub listens on the
// same port as this node's.
func (in installs) hubs(ownHost string) []string {
	urls := []string{"amqps://" + net.JoinHostPort(ownHost, portOf(in.hub))}
	for _, m := range in.members() {
		if host := hostOf(m.ClusterAddr); m.Name != in.cfg.Name && !isLocalHost(host) {
			urls = append(urls, "amqps://"+net.JoinHostPort(host, portOf(in.hub)))
		}
	}

	return model.Union(urls)
}

// ownHost returns the name or address at which others reach a listener of this node.
func (in installs) ownHost(listener string) string {
	if host := hostOf(listener); !net.ParseIP(host).IsUnspecified() {
		return host
	}

	for _, m := range in.members() {
		if m.Name == in.cfg.Name {
			return hostOf(m.ClusterAddr)
		}
	}

	return cmp.Or(in.cfg.Advertise, loopback)
}

func hostOf(address string) string { return (&url.URL{Host: address}).Hostname() }

func portOf(address string) string { return (&url.URL{Host: address}).Port() }

func isLocalHost(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip.IsLoopback() || ip.IsUnspecified()
}

func isLocalURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && isLocalHost(u.Hostname())
}
