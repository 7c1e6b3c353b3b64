package model

// GroupedHost is a host of a host group (contract section 3.7).
type GroupedHost struct {
	Position      int    `json:"position"` // place in the group's order
	Organization  string `json:"organization"`
	Environment   string `json:"environment"`
	Host          string `json:"host"`
	CanonicalName string `json:"canonicalName"` // ENVIRONMENT/HOST; set by the server
}

// Hostgroup is an ordered list of hosts with shared settings (contract section 3.7).
type Hostgroup struct {
	UUID         string        `json:"uuid,omitempty"`
	Version      int           `json:"version,omitempty"`
	Name         string        `json:"name"`
	Description  string        `json:"description"`
	Organization string        `json:"organization"`
	Hosts        []GroupedHost `json:"hosts"` // the hosts in the group
	Settings     []Setting     `json:"settings" createonly:"muster setting"`
	SiteMark
}

// HostgroupRow is the row of a host group.
type HostgroupRow struct {
	Object
	Description string   `json:"description,omitempty"`
	Hosts       []string `json:"hosts,omitempty"` // ids, in the order of their positions
}

// Table names the table of host groups.
func (*HostgroupRow) Table() string { return string(LevelHostgroup) }

// Ranges extends Object.Ranges with one range per member, so that a host's groups can be found.
func (h *HostgroupRow) Ranges() []string {
	r := h.Object.Ranges()
	for _, id := range h.Hosts {
		r = append(r, HostgroupsOfHost(id))
	}

	return r
}

// HostgroupsOfHost returns the range of the groups that a host is in.
func HostgroupsOfHost(hostID string) string { return "host/" + hostID }
