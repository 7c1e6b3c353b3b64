package spec

import "time"

// vulnerabilities returns the routes for security advisories, and for what they say about hosts.
func vulnerabilities() []Section {
	return []Section{
		{Own, "Vulnerabilities", []Row{
			{
				Name:     "vulnerabilities.list",
				Method:   GET,
				Path:     "{O}/vulnerabilities/",
				Status:   200,
				Response: jsonOf[VulnerabilityList](),
				Query: []Param{
					selectorParam(),
					param[bool]("all", "Include the vulnerabilities that have no fix or are unimportant."),
					param[string]("package", "List each CVE of this source package."),
				},
				Func: "ListVulnerabilities",
				Doc:  "returns the vulnerable source packages of the hosts that a selector matches.",
			},
			{
				Name:     "vulnerabilities.show",
				Method:   GET,
				Path:     "{O}/vulnerabilities/{cve}",
				Status:   200,
				Response: jsonOf[Vulnerability](),
				Query:    []Param{selectorParam()},
				Func:     "GetVulnerability",
				Doc:      "returns which of the hosts that a selector matches have a vulnerability.",
			},
			{
				Name:     "advisories.list",
				Method:   GET,
				Path:     "/advisories/",
				Status:   200,
				Response: unpagedListOf[AdvisoryTable](),
				Func:     "ListAdvisories",
				Doc:      "returns the releases that hosts run or that have advisories. It is for cluster administrators.",
			},
			{
				Name:     "advisories.update",
				Method:   POST,
				Path:     "/advisories/",
				Status:   200,
				Body:     raw(MediaForm),
				Response: unpagedListOf[AdvisoryTable](),
				Query:    []Param{param[bool]("force", "Accept advisories that are older, or have lost a fifth of their rows.")},
				Func:     "UpdateAdvisories",
				Doc: "replaces the advisories for the releases in a file that muster vuln update --save has written. " +
					"It is for cluster administrators.",
			},
		}},
	}
}

// AdvisoryTable describes the advisories for one release of a distribution.
type AdvisoryTable struct {
	Release    string    `json:"release"`             // such as debian:12
	Hosts      int       `json:"hosts"`               // number of hosts that run it, in all organizations
	Rows       int       `json:"rows"`                // number of affected ranges of versions; 0 without advisories
	Downloaded time.Time `json:"downloaded,omitzero"` // when the advisories were downloaded
	Changed    bool      `json:"changed,omitempty"`   // the request has changed their content
}

// Coverage says how far the advisories cover the selected hosts.
type Coverage struct {
	Hosts   int           `json:"hosts"`   // number of selected hosts
	Unknown []UnknownHost `json:"unknown"` // the hosts that may have more vulnerabilities than are listed
	// Updated is the time of the newest record in the oldest advisories that apply to these hosts.
	Updated  time.Time `json:"updated,omitzero"`
	Warnings []string  `json:"warnings,omitempty"` // about the selector
}

// UnknownHost is a host that can't be judged.
type UnknownHost struct {
	HostName
	Reason string `json:"reason"` // why it can't be judged
}

// VulnerabilityList lists the vulnerable source packages of some hosts.
type VulnerabilityList struct {
	Coverage
	Items     []VulnerablePackage `json:"items"`     // the worst first
	Hidden    int                 `json:"hidden"`    // number of CVEs that are listed only with the parameter all
	Uncovered []UncoveredPackage  `json:"uncovered"` // packages that are not the distribution's own
}

// VulnerablePackage is a source package with its vulnerabilities, or with one of them.
type VulnerablePackage struct {
	Package  string   `json:"package"`           // name of the source package
	Severity string   `json:"severity"`          // the worst: critical, high, medium, unrated, low or unimportant
	Hosts    int      `json:"hosts"`             // number of affected hosts
	Remedies []string `json:"remedies"`          // what the hosts need next: upgrade, restart, or wait for a fix
	CVEs     []string `json:"cves"`              // the worst first
	Summary  string   `json:"summary,omitempty"` // with the parameter package: what the CVE is about
}

// UncoveredPackage is a backport, a third party's package, or a kernel from no package.
type UncoveredPackage struct {
	Package string `json:"package"` // name of the source package
	Origin  string `json:"origin"`  // its repository or vendor
	Hosts   int    `json:"hosts"`   // number of hosts that have it
}

// Vulnerability says which hosts have a CVE, or lack the fixes of an advisory.
type Vulnerability struct {
	Coverage
	ID          string    `json:"id"`                // of the CVE or advisory
	CVEs        []string  `json:"cves"`              // the CVEs that the ID stands for
	Summary     string    `json:"summary,omitempty"` // what it is about
	Findings    []Finding `json:"findings"`          // sorted by host
	Affected    int       `json:"affected"`          // number of hosts that are affected
	NotAffected int       `json:"notAffected"`       // number of hosts that are not
	// NoAdvisory is the number of hosts that lack no fix, but whose distribution doesn't publish unfixed vulnerabilities.
	NoAdvisory int `json:"noAdvisory"`
}

// Finding says that a source package on a host has a vulnerability.
type Finding struct {
	HostName
	Package   string `json:"package"`         // name of the source package
	Installed string `json:"installed"`       // its installed version
	Fixed     string `json:"fixed,omitempty"` // the version with the fix
	Severity  string `json:"severity"`        // critical, high, medium, unrated, low or unimportant
	// State is one of fix available, fix held, fix not offered, fix released, restart needed, may need a restart, reboot
	// needed, no fix yet and not covered.
	State      string   `json:"state"`
	Status     string   `json:"status"`               // the state with its details
	Binaries   []string `json:"binaries"`             // the affected binary packages
	Services   []string `json:"services,omitempty"`   // the services that still run old code
	Advisories []string `json:"advisories,omitempty"` // the distribution's advisories about it
}
