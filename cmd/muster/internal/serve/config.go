package serve

import (
	"errors"
	"fmt"
	"net/mail"
	"net/netip"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/drivers"
)

// config is the configuration of a node. See define for each setting.
type config struct {
	Name, Data, Advertise            string
	HTTP, Cluster, Gossip            string
	BusListen, Bus, BusPassword      string
	BootstrapExpect                  int
	Join, TokenFile                  string
	RaftStore                        string
	RaftMultiplier, RaftSnapshotMiB  int
	LogLevel, Pprof                  string
	AdminListen                      string
	LocalBackupEvery, LocalBackupAge time.Duration
	LocalBackupKeep                  int
	LocalBackupDir                   string
	Backup                           s3Config
	Audit                            auditConfig
	CertificateLife, GossipKeyLife   time.Duration // should be the same on all nodes

	UnlockCommand, PreviousUnlockCommand string

	Drain             time.Duration
	PublicURL         string
	PublicBusURL      string
	PublicStreamURL   string
	AgentPackages     string
	UIDir             string
	HTTPCert, HTTPKey string
	Origins           string
	TrustedProxies    string
	ProxyProtocol     bool

	AdminPasswordFile                string
	OpenRegistration                 bool
	SMTP, SMTPFrom, SMTPPasswordFile string
	OIDC                             oidc
	UserOrganizations                int
	UserQuota                        string

	RemoveDead   bool
	Autopilot    cluster.Autopilot
	Changes      delivery.ChangeRetention
	AuditAge     time.Duration
	Documents    inventory.Retention
	AuditMiB     int
	HistoryMiB   int
	RecordingMiB int
	WebhookAllow string

	AdvisoriesURL string

	PlatformAllow, DriverDir string
	PXE                      pxeConfig
	Connections              connectionLimits

	version string           // of this program
	scratch string           // directory for local agents; set only by muster dev
	drivers *drivers.Set     // nil selects the standard drivers
	logs    *nodeLog         // nil: the log is not kept, and its level is fixed
	secrets secretFiles      // set by openServer
	bundles <-chan os.Signal // receives at SIGUSR1; may be nil
	hangups <-chan struct{}  // receives at SIGHUP; may be nil
	waiting func(why string) // called when the ports are open and the start may take indefinitely; may be nil

	editDuties func(*duties, []cluster.NamedDuty) // lets a test control when duties start; otherwise nil
}

// oidc configures the OpenID provider.
type oidc struct {
	Issuer, ClientID, SecretFile, Scopes string
	GroupsClaim, MFAMethods, MFAClasses  string
	Register                             bool
}

const day = 24 * time.Hour

// defaultConfig returns the defaults of all settings.
func defaultConfig(version string) config {
	c := config{version: version}
	c.define(&settings{FlagSet: pflag.NewFlagSet("", pflag.ContinueOnError)})
	return c
}

// define registers every setting of `muster server` in s, with its default, help text and validation, and binds it to a
// field of c. The validations run later, in settings.load.
func (c *config) define(s *settings) {
	// Without a host name, the default is empty and checkNode asks for --name.
	host, _ := os.Hostname()
	s.StringVar(&c.Name, "name", strings.ToLower(host),
		"name of this node; it must be unique in the cluster and cannot be changed later")
	s.StringVar(&c.Data, "data", "/var/lib/muster", "`directory` for this node's state, keys and local backups")
	s.address(&c.HTTP, "http", ":8000", "`address` on which to serve the REST API and the web interface")
	s.address(&c.Cluster, "cluster", ":8001", "`address` on which to listen for other nodes (mutual TLS)")
	s.address(&c.Gossip, "gossip", ":8002", "`address` on which to listen for gossip from other nodes (TCP and "+
		"UDP, encrypted)")
	s.address(&c.BusListen, "bus-listen", ":5671",
		"`address` on which to listen for agents (AMQP over TLS)")
	s.StringVar(&c.AdminListen, "admin-listen", "", adminListenHelp)
	s.check(c.checkAdminListen)
	s.StringVar(&c.Bus, "bus", "",
		"`URL` of an external message broker to use instead of the built-in one: amqp://user@host:5672/vhost or amqps://...")
	s.StringVar(&c.BusPassword, "bus-password-file", "", "`file` with the password for --bus")
	s.StringVar(&c.Advertise, "advertise", "", "host name or IP address at which other nodes reach this one; "+
		"a name stays valid when addresses change (default: detected from the network interfaces)")
	s.IntVar(&c.BootstrapExpect, "bootstrap-expect", 0,
		"wait for this many nodes, then form a new cluster (with --join and --token-file)")
	s.StringVar(&c.Join, "join", "", "join the cluster that has a node at these `addresses`, separated by commas; an "+
		"existing member uses them to find the other nodes if all addresses have changed")
	s.StringVar(&c.TokenFile, "token-file", "", "`file` with the join token from muster cluster token create, or the "+
		"shared secret for --bootstrap-expect")
	s.StringVar(&c.RaftStore, "raft-store", "",
		"storage of the Raft log: boltdb or wal (default: boltdb for a new data directory, otherwise the store in use)")

	// The three values after the name in s.number and s.duration are the default, the minimum and the maximum. A maximum
	// of 0 means no limit.
	s.number(&c.RaftMultiplier, "raft-multiplier", cluster.DefaultMultiplier, 1, 10,
		"multiplies the timeouts between nodes: lower values detect a dead node sooner, but cause needless elections when "+
			"CPUs are busy; higher values suit slow networks; use the same value on all nodes")
	s.number(&c.RaftSnapshotMiB, "raft-snapshot-mib", 128, 1, 4096, "growth of the Raft log in MiB after which a "+
		"snapshot replaces it: lower values take less space and speed up restarts, but write more")
	s.duration(&c.LocalBackupEvery, "local-backup-every", time.Hour, 0, 0,
		"how often to save a backup of the cluster to this node's disk; 0 disables local backups")
	s.number(&c.LocalBackupKeep, "local-backup-keep", 24, 1, 0,
		"how many local backups to keep; the newest single-file backup is always kept too")
	s.duration(&c.LocalBackupAge, "local-backup-age", 0, 0, 0,
		"delete local backups older than this, except the newest; 0 means no limit")
	s.StringVar(&c.LocalBackupDir, "local-backup-dir", "",
		"`directory` for the local backups, which contain secrets (default: backups in the data directory)")
	s.duration(&c.CertificateLife, "certificate-life", 365*day, day, 5*365*day,
		"how long a node's certificate is valid; it is renewed when a third is left, and a node that was offline until it "+
			"expired must join again (24h to 43800h)")
	s.duration(&c.GossipKeyLife, "gossip-key-life", 30*day, time.Hour, 365*day,
		"how long a gossip key is used before it is replaced (1h to 8760h)")
	s.StringVar(&c.LogLevel, "log-level", "info",
		"log `level`: debug, info, warn or error; SIGHUP reloads it from the configuration file")
	s.StringVar(&c.Pprof, "pprof", "",
		"serve pprof profiles without a login at this loopback address, such as 127.0.0.1:6060")
	c.defineUnlock(s)
	c.defineWeb(s)
	c.defineUserOrganizations(s)
	c.defineDuties(s)
	c.defineAdvisories(s)
	c.Connections.define(s)
	c.PXE.define(s)
	c.Backup.define(s)
	c.Audit.define(s)
	s.check(c.checkNode)
	s.check(c.checkWeb)
	s.check(c.checkLogin)
}

// defineWeb registers the settings for the REST API, public URLs, email and logins.
func (c *config) defineWeb(s *settings) {
	s.duration(&c.Drain, "drain", 3*time.Second, 0, time.Minute,
		"how long a stopping node keeps serving while load balancers remove it; a cluster of one does not wait")
	s.StringVar(&c.PublicURL, "public-url", "", "URL at which clients reach the API, "+
		"like https://muster.example.org/api, used in one-time file links and install.sh (default: "+
		"taken from the request)")
	s.StringVar(&c.PublicBusURL, "public-bus-url", "", "`URLs` at which new agents connect, such as "+
		"amqps://muster.example.org:5671, separated by commas (default: the addresses of all nodes, or --bus)")
	s.check(c.checkPublicBus)
	s.StringVar(&c.PublicStreamURL, "public-stream-url", "", publicStreamHelp)
	s.check(func() error {
		_, err := c.streamAddresses()
		return err
	})

	s.StringVar(&c.UIDir, "ui-dir", "", uiDirHelp)
	s.StringVar(&c.AgentPackages, "agent-packages", agentPackagesDir, agentPackagesHelp)
	s.StringVar(&c.HTTPCert, "http-cert", "",
		"`file` with the certificate chain (PEM) of the REST API, to serve HTTPS; it is reloaded when it changes")
	s.StringVar(&c.HTTPKey, "http-key", "", "`file` with the key of --http-cert (PEM)")
	s.StringVar(&c.Origins, "cors-origins", "", "origins that may use the REST API in a browser (CORS), "+
		"like https://console.example.org, separated by commas (default: none)")
	s.StringVar(&c.TrustedProxies, "trusted-proxies", "",
		"addresses and networks of the load balancers, separated by commas; their X-Forwarded-For is trusted, and "+
			"discovery never accepts a machine automatically that connects through them")
	s.BoolVar(&c.ProxyProtocol, "proxy-protocol", false, "accept the PROXY protocol at --http from the trusted proxies")
	s.StringVar(&c.AdminPasswordFile, "admin-password-file", "", "`file` with the password for the first administrator "+
		"of a new cluster; an existing cluster ignores it (default: a random password, written to admin-password in the "+
		"data directory)")
	s.check(c.checkAdminPassword)
	s.BoolVar(&c.OpenRegistration, "open-registration", false,
		"let anyone register an account; it is usable once its email address is confirmed")
	s.StringVar(&c.SMTP, "smtp", "", "mail server for confirmations and notification channels: smtp://[USER@]HOST:587, "+
		"or smtps://[USER@]HOST:465 for TLS from the start; without it, registration tokens are written to the log")
	s.StringVar(&c.SMTPFrom, "smtp-from", "", "sender address of outgoing email")
	s.StringVar(&c.SMTPPasswordFile, "smtp-password-file", "", "`file` with the password for --smtp")
	s.StringVar(&c.OIDC.Issuer, "oidc-issuer", "",
		"issuer URL of an OpenID provider for logins, like https://login.example.org; requires --public-url")
	s.StringVar(&c.OIDC.ClientID, "oidc-client-id", "muster", "client ID of this server at the OpenID provider")
	s.StringVar(&c.OIDC.SecretFile, "oidc-client-secret-file", "",
		"`file` with the client secret for the OpenID provider")
	s.StringVar(&c.OIDC.Scopes, "oidc-scopes", "profile,email",
		"scopes to request from the OpenID provider, besides openid")
	s.StringVar(&c.OIDC.GroupsClaim, "oidc-groups-claim", "groups",
		"claim of the ID token that lists a user's groups, which members named oidc:NAME match")
	s.StringVar(&c.OIDC.MFAMethods, "oidc-mfa-amr", "",
		"values of the amr claim that make a login at the OpenID provider count as multi-factor, like mfa,hwk")
	s.StringVar(&c.OIDC.MFAClasses, "oidc-mfa-acr", "",
		"values of the acr claim that make a login at the OpenID provider count as multi-factor")
	s.BoolVar(&c.OIDC.Register, "oidc-register", false,
		"create an account without permissions when an unknown user logs in through the OpenID provider")
}

// defineDuties registers the settings for the leader's background work: the autopilot, retention, webhooks and
// provisioning. The current leader's values apply, so they should be the same on all nodes.
func (c *config) defineDuties(s *settings) {
	s.BoolVar(&c.RemoveDead, "autopilot-cleanup", true, "automatically remove dead nodes from the cluster, as long as "+
		"enough voters remain")

	// The three values after the name in s.duration and s.number are the default, the minimum and the maximum. A maximum
	// of 0 means no limit.
	s.duration(&c.Autopilot.DeadAfter, "autopilot-dead-after", 10*time.Minute, time.Millisecond,
		0, "consider a node dead after it has been unreachable for this long")
	s.duration(&c.Autopilot.LastContact, "autopilot-last-contact", time.Second, time.Millisecond, 0,
		"consider a node unhealthy after it has had no contact with the leader for this long")
	s.duration(&c.Autopilot.Stabilization, "autopilot-stabilization", 3*time.Second, time.Millisecond,
		0, "make a new node a voter after it has been healthy for this long")
	s.number(&c.Autopilot.MinQuorum, "autopilot-min-quorum", 3, 1, 0,
		"keep dead nodes if removing them would leave fewer than this many voters")
	documents := inventory.DefaultRetention()
	s.duration(&c.Documents.Age, "document-age", documents.Age, time.Hour, 0,
		"how long a version of an inventory document is kept after it was replaced (1h or more)")
	s.number(&c.Documents.Versions, "document-versions", documents.Versions, 1, 200,
		"how many versions of each inventory document are kept (1 to 200)")
	s.duration(&c.AuditAge, "audit-age", 400*day, day, 0,
		"how long audit records and the history of hosts are kept (24h or more)")
	s.number(&c.AuditMiB, "audit-mib", 8, 1, 1024,
		"maximum size of each organization's audit log, compressed, in MiB of memory on every node (1 to 1024)")
	s.number(&c.HistoryMiB, "history-mib", 256, 16, 4096,
		"maximum size of the history of each organization's hosts, compressed, in MiB of disk on every node (16 to 4096)")
	s.number(&c.RecordingMiB, "recording-mib", 1024, 1, 0, "disk space on this node for each organization's recordings "+
		"of sessions, in MiB; one person may use a quarter, and the last tenth is reserved for administrators")
	s.StringVar(&c.WebhookAllow, "webhook-allow", "",
		"private networks that webhooks may call, like 10.1.0.0/16,192.168.7.20, except in organizations that ordinary "+
			"users have created (default: none, public addresses only)")
	s.duration(&c.Changes.Expiry, "change-expiry", 7*day, time.Minute, 0,
		"how long an action or a change that was sent waits for a disconnected agent (1m or more)")
	s.duration(&c.Changes.Age, "change-age", 90*day, 5*time.Minute, 0,
		"how long processed changes are kept (5m or more), and finished rollouts up to 90 days; "+
			"the last 20 changes of each host are always kept")
	s.number(&c.Changes.Max, "change-most", 1000, 20, 0, "how many processed changes are kept per host (20 or more)")
	s.check(func() error {
		_, err := c.webhookNetworks()
		return err
	})

	s.StringVar(&c.DriverDir, "driver-dir", "", "directory of external platform drivers, "+
		"the same on all nodes; the executable NAME provides the driver class program.NAME")
	s.StringVar(&c.PlatformAllow, "platform-allow", "", platformAllowHelp)
	s.check(func() error {
		// platformReach validates every entry, whichever organization is passed.
		_, err := c.platformReach("")
		return err
	})
}

// nodeName matches the names of nodes. The cluster package has the same rule.
func nodeName() *regexp.Regexp { return regexp.MustCompile(`^[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?$`) }

// hostName matches host names. The last label must contain a letter, which rules out malformed IP addresses.
func hostName() *regexp.Regexp { return regexp.MustCompile(`^([\w-]+\.)*[\w-]*[A-Za-z][\w-]*\.?$`) }

// checkNode validates the settings of the node and its cluster membership, and returns all problems together.
func (c *config) checkNode() error {
	var errs []error
	addErr := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if !nodeName().MatchString(c.Name) {
		addErr("--name %q: use 1 to 63 lower-case letters, digits, dots and dashes, with a letter or digit at both ends",
			c.Name)
	}

	if c.Data == "" {
		addErr("--data is empty: specify the directory for this node's state")
	}

	if c.Pprof != "" && (!isAddress(c.Pprof) || !isLoopback(c.Pprof)) {
		addErr("--pprof %q: specify a loopback address, like 127.0.0.1:6060, because profiles are served without a login",
			c.Pprof)
	}

	if c.RaftStore != "" && c.RaftStore != storage.WAL && c.RaftStore != storage.Bolt {
		addErr("--raft-store %q: specify %s or %s", c.RaftStore, storage.WAL, storage.Bolt)
	}

	if !slices.Contains([]int{0, 1, 3, 5, 7}, c.BootstrapExpect) {
		addErr("--bootstrap-expect %d: specify 1, 3, 5 or 7 "+
			"(an even number of nodes tolerates no more failures than the odd number below it)", c.BootstrapExpect)
	}

	errs = append(errs, c.checkAdvertise(), c.checkJoin(), c.checkBus())
	return errors.Join(errs...)
}

// checkAdvertise validates --advertise, which is empty, a host name, or a unicast IP address.
func (c *config) checkAdvertise() error {
	if c.Advertise == "" {
		return nil
	}

	ip, err := netip.ParseAddr(c.Advertise)
	if err != nil {
		if hostName().MatchString(c.Advertise) {
			return nil
		}

		return fmt.Errorf("--advertise %q: specify a host name or an address without port and brackets, "+
			"like n1.example.org, 10.0.0.1 or fd00::1; the ports come from --cluster, --gossip and --http", c.Advertise)
	}

	broadcast := netip.AddrFrom4([4]byte{255, 255, 255, 255})
	if ip.IsUnspecified() || ip.IsMulticast() || ip == broadcast {
		return fmt.Errorf("--advertise %s: other nodes cannot reach that address; "+
			"specify a host name or an address of this machine, like n1.example.org or 10.0.0.1", c.Advertise)
	}

	return nil
}

// checkJoin validates --join, and its combination with --bootstrap-expect and --token-file.
func (c *config) checkJoin() error {
	var errs []error
	for _, addr := range list(c.Join) {
		if err := cluster.CheckAddress(addr); err != nil {
			errs = append(errs, fmt.Errorf("--join %w (several separated by commas)", err))
		}
	}

	switch {
	case c.BootstrapExpect > 1 && (c.Join == "" || c.TokenFile == ""):
		errs = append(errs, errors.New("--bootstrap-expect needs --join with the cluster addresses of the nodes, "+
			"and --token-file with a secret that is the same on all of them"))
	case c.Join != "" && c.TokenFile == "" && !c.isMember(): // a member uses --join only to find the others
		errs = append(errs,
			errors.New("--join needs --token-file with a token from muster cluster token create"))
	}

	return errors.Join(errs...)
}

// checkBus validates --bus. The error doesn't quote the URL, which may contain a password.
func (c *config) checkBus() error {
	if c.Bus == "" {
		return nil
	}

	u, err := url.Parse(c.Bus)
	if err != nil || (u.Scheme != "amqp" && u.Scheme != "amqps") || u.Host == "" {
		return errors.New("--bus is not a broker's address like amqp://user@host:5672/ or amqps://host:5671/")
	}

	return nil
}

// checkWeb validates the settings for CORS, TLS, the public URL and proxies, and returns all problems together.
func (c *config) checkWeb() error {
	var errs []error
	addErr := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	for _, origin := range list(c.Origins) {
		if u, err := url.Parse(origin); err != nil || !isRoot(origin) ||
			origin != u.Scheme+"://"+u.Host || strings.Contains(u.Host, "*") {
			addErr("--cors-origins %q: each origin must be a scheme and a host, like https://console.example.org", origin)
		}
	}

	if (c.HTTPCert == "") != (c.HTTPKey == "") {
		addErr("--http-cert and --http-key must be used together: pass both, or neither for plain HTTP")
	}

	if c.PublicURL != "" && !isRoot(c.PublicURL) {
		addErr("--public-url %q: specify the root of the API as clients reach it, like https://muster.example.org/api",
			c.PublicURL)
	}

	proxies, err := auth.ParseProxies(strings.Split(c.TrustedProxies, ","))
	if err != nil {
		addErr("--trusted-proxies: %w", err)
	} else if c.ProxyProtocol && len(proxies) == 0 {
		addErr("--proxy-protocol needs --trusted-proxies: otherwise any client could forge its address")
	}

	return errors.Join(errs...)
}

// checkLogin validates the settings for email and OpenID Connect, and returns all problems together.
func (c *config) checkLogin() error {
	var errs []error
	addErr := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if c.SMTP != "" {
		errs = append(errs, c.checkSMTP())

		if _, err := mail.ParseAddress(c.SMTPFrom); err != nil {
			addErr("--smtp-from %q: specify an address like muster@example.org", c.SMTPFrom)
		}
	}

	if c.OIDC.Issuer == "" {
		if c.OIDC.Register || c.OIDC.SecretFile != "" {
			addErr("--oidc-register and --oidc-client-secret-file need --oidc-issuer")
		}

		if c.OIDC.MFAMethods != "" || c.OIDC.MFAClasses != "" {
			addErr("--oidc-mfa-amr and --oidc-mfa-acr need --oidc-issuer")
		}

		return errors.Join(errs...)
	}

	// The provider is created only to validate its settings, so it needs no client secret.
	if _, err := c.OIDC.provider(nil); err != nil {
		addErr("--oidc-issuer: %w", err)
	}

	if c.PublicURL == "" {
		addErr("--oidc-issuer needs --public-url, because the provider redirects browsers to that URL after a login")
	}

	return errors.Join(errs...)
}

// list splits a setting with several values, separated by commas or spaces.
func list(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
}

// webhookNetworks returns the private networks that webhooks may call.
func (c *config) webhookNetworks() (all []netip.Prefix, err error) {
	for _, text := range list(c.WebhookAllow) {
		network, err := parseNetwork(text)
		if err != nil {
			return nil, fmt.Errorf("--webhook-allow %q: specify networks like 10.1.0.0/16, or addresses, separated by commas",
				text)
		}

		all = append(all, network)
	}

	return all, nil
}

// parseNetwork parses a network or a single address.
func parseNetwork(text string) (netip.Prefix, error) {
	network, err := netip.ParsePrefix(text)
	if addr, addrErr := netip.ParseAddr(text); addrErr == nil && addr.Zone() == "" {
		network, err = addr.Prefix(addr.BitLen())
	}

	return network.Masked(), err
}

// checkSMTP validates the URL in --smtp. The errors don't quote it, because it may contain a password.
func (c *config) checkSMTP() error {
	u, err := url.Parse(c.SMTP)
	isSMTP := err == nil && (u.Scheme == "smtp" || u.Scheme == "smtps")
	if !isSMTP || u.Hostname() == "" || u.Port() == "" {
		return errors.New("--smtp is not a mail server's address like smtp://user@mail.example.org:587, " +
			"or smtps://user@mail.example.org:465 for TLS from the start")
	}

	if _, hasPassword := u.User.Password(); hasPassword {
		return errors.New("--smtp contains a password: put the password in a file, and pass --smtp-password-file")
	}

	if u.User.Username() != "" && c.SMTPPasswordFile == "" {
		return errors.New("--smtp contains a user, but no password is set: put the password in a file, and pass " +
			"--smtp-password-file")
	}

	return nil
}
