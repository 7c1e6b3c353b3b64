package model

import "strings"

// Driver names the driver of a platform. Any class name is accepted; provisioning fails if the server does not have it.
type Driver struct {
	ClassName   string `json:"className"`   // selects the driver
	Name        string `json:"name"`        // set by the server
	Description string `json:"description"` // set by the server
}

// FreeDriver is the class for existing machines.
const FreeDriver = "com.guardis.cortex.server.driver.FreeDriver"

// DriverClass returns the class for a driver's short name, such as "ec2". A name with a dot is a class already. It
// returns an Invalid error for any other name.
func DriverClass(name string) (string, error) {
	class, isShort := map[string]string{
		"libvirt": "LibvirtDriver",
		"agent":   "SynapseAgentDriver",
		"ec2":     "AmazonEc2Driver",
		"pxe":     "PxeDriver",
		"free":    "FreeDriver",
	}[strings.TrimSuffix(strings.ToLower(name), "driver")]

	switch {
	case isShort:
		return "com.guardis.cortex.server.driver." + class, nil
	case strings.Contains(name, "."):
		return name, nil
	}

	return "", Errorf(Invalid, "specify libvirt, agent, ec2, pxe, free, program.NAME, or the full name of a class")
}

// Platform is a place where machines can be created, such as a hypervisor or EC2 (contract section 3.4).
type Platform struct {
	UUID         string      `json:"uuid"`
	Version      int         `json:"version"`
	Name         string      `json:"name"`
	Description  string      `json:"description"`
	Organization string      `json:"organization"`
	Driver       Driver      `json:"driver"`
	Settings     []Setting   `json:"settings" createonly:"muster setting"`
	Parameters   []Parameter `json:"parameters" createonly:"muster apply"` // the settings that its hosts can have
	Files        []File      `json:"files" createonly:"muster apply"`      // the platform's file templates
	SiteMark

	preserved
}

// UnmarshalJSON keeps unknown fields and empty values.
func (p *Platform) UnmarshalJSON(data []byte) error { return decode(data, p) }

// MarshalJSON writes the document as it was given, with the fields that every platform has.
func (p Platform) MarshalJSON() ([]byte, error) {
	none := []any{}
	return MarshalPreserved(&p, map[string]any{"description": "", "settings": none, "parameters": none, "files": none})
}

// ClearServerFields removes the fields that only the server sets (contract section 1.6).
func (p *Platform) ClearServerFields() {
	p.UUID = ""
	p.Version = 0
	p.Organization = ""
	p.Driver.Name = ""
	p.Driver.Description = ""
	p.Site = ""
	p.drop("site", "uuid", "version", "organization")
	clearParts(p.Files, p.Parameters)
}

// Validate returns Invalid with one message per mistake.
func (p *Platform) Validate() error {
	var c checker
	c.checkAt("name", CheckName("platform", p.Name))
	switch class, err := DriverClass(p.Driver.ClassName); {
	case err == nil && class != p.Driver.ClassName:
		c.failAt("driver.className", "driver: className %q is a short name: specify the class %s", p.Driver.ClassName, class)
	case p.Driver.ClassName == "":
		c.failAt("driver.className", "driver: className is missing: specify the class of the driver, such as %s", FreeDriver)
	case CheckName("driver class", p.Driver.ClassName) != nil:
		c.checkAt("driver.className", CheckName("driver class", p.Driver.ClassName))
	}

	c.checkLists(p.Files, p.Parameters)
	return c.err()
}

// PlatformRow is the row of a platform. Its settings are rows of their own.
type PlatformRow struct {
	Templated
	Document Platform `json:"document"`
	// Approved marks a platform that runs on the node itself. A cluster administrator set it up, and only cluster
	// administrators may change it.
	Approved bool `json:"approved,omitempty"`
	// Hypervisor is set on a platform of AgentDriver once an administrator of its host has written to it. Nobody else may
	// change it.
	Hypervisor *HypervisorGrant `json:"hypervisor,omitempty"`
}

// Table names the table of platforms.
func (*PlatformRow) Table() string { return "platform" }

// FileList returns the list of files of the document.
func (p *PlatformRow) FileList() *[]File { return &p.Document.Files }

// ParameterList returns the list of parameters of the document.
func (p *PlatformRow) ParameterList() *[]Parameter { return &p.Document.Parameters }

// Check validates the document.
func (p *PlatformRow) Check() error { return p.Document.Validate() }

// Distribution is an operating system to install on machines (contract section 3.4).
type Distribution struct {
	UUID         string      `json:"uuid"`
	Version      int         `json:"version"`
	Name         string      `json:"name"`
	Description  string      `json:"description"`
	Organization string      `json:"organization"`
	Locked       bool        `json:"locked" readonly:"true"` // it cannot be changed
	Settings     []Setting   `json:"settings" createonly:"muster setting"`
	Parameters   []Parameter `json:"parameters" createonly:"muster apply"` // the settings that its hosts can have
	Files        []File      `json:"files" createonly:"muster apply"`      // the distribution's file templates
	SiteMark

	preserved // url, documentation, license, price and others
}

// UnmarshalJSON keeps unknown fields and empty values.
func (d *Distribution) UnmarshalJSON(data []byte) error { return decode(data, d) }

// MarshalJSON writes the document as it was given, with the fields that every distribution has.
func (d Distribution) MarshalJSON() ([]byte, error) {
	none := []any{}
	return MarshalPreserved(&d, map[string]any{
		"description": "",
		"settings":    none,
		"parameters":  none,
		"files":       none,
		"locked":      false,
		"canPull":     false,
		"canPush":     false,
	})
}

// ClearServerFields removes the fields that only the server sets (contract section 1.6).
func (d *Distribution) ClearServerFields() {
	d.UUID = ""
	d.Version = 0
	d.Organization = ""
	d.Locked = false
	d.Site = ""
	d.drop("site", "uuid", "version", "organization", "locked", "canPull", "canPush", "publishedAs", "purchasedAs")
	clearParts(d.Files, d.Parameters)
}

// Validate returns Invalid with one message per mistake.
func (d *Distribution) Validate() error {
	var c checker
	c.checkAt("name", CheckName("distribution", d.Name))
	c.checkLists(d.Files, d.Parameters)
	return c.err()
}

// DistributionRow is the row of a distribution. Its settings are rows of their own.
type DistributionRow struct {
	Templated
	Document Distribution `json:"document"`
}

// Table names the table of distributions.
func (*DistributionRow) Table() string { return "distribution" }

// FileList returns the list of files of the document.
func (d *DistributionRow) FileList() *[]File { return &d.Document.Files }

// ParameterList returns the list of parameters of the document.
func (d *DistributionRow) ParameterList() *[]Parameter { return &d.Document.Parameters }

// Check validates the document.
func (d *DistributionRow) Check() error { return d.Document.Validate() }
