package model

// GroupedHost is a host of a host group (contract section 3.7).
type GroupedHost struct {
	Position      int    `json:"position"` // place in the group's order
	Organization  string `json:"organization"`
	Environment   string `json:"environment"`
	Host          string `json:"host"`
	CanonicalName string `json:"canonicalName"` // ENVIRONMENT/HOST; set by the server
}

// Hostgroup is the document of contract section 3.7: hosts in an order, with settings.
type Hostgroup struct {
	UUID         string        `json:"uuid,omitempty"`
	Version      int           `json:"version,omitempty"`
	Name         string        `json:"name"`
	Description  string        `json:"description"`
	Organization string        `json:"organization"`
	Hosts        []GroupedHost `json:"hosts"` // its members
	Settings     []Setting     `json:"settings" createonly:"muster setting"`
}

// HostgroupRow is the row of a host group.
type HostgroupRow struct {
	Object
	Description string   `json:"description,omitempty"`
	Hosts       []string `json:"hosts,omitempty"` // ids, in the order of their positions
}

// Table names the table of host groups.
func (*HostgroupRow) Table() string { return string(LevelHostgroup) }

// Ranges returns those of every object, and the groups of each host.
func (h *HostgroupRow) Ranges() []string {
	r := h.Object.Ranges()
	for _, id := range h.Hosts {
		r = append(r, HostgroupsOfHost(id))
	}
	return r
}

// HostgroupsOfHost returns the range of the groups that a host is in.
func HostgroupsOfHost(hostID string) string { return "host/" + hostID }

// ServiceAction is what an orchestration does with a service.
type ServiceAction struct {
	Name   string `json:"name"`
	Action string `json:"action"` // what to do with the service
}

// Operation is one step of an orchestration: a handler of an application, or an action on one of its services.
type Operation struct {
	Position      int            `json:"position"` // place in the order of operations
	Application   string         `json:"application"`
	Handler       *string        `json:"handler"`       // name of the handler to run
	ServiceAction *ServiceAction `json:"serviceAction"` // what to do with a service, in place of a handler
}

// OrderedHostgroup is a host group of an orchestration. In requests only the name of the group is needed.
type OrderedHostgroup struct {
	Position  int       `json:"position"` // place in the order of host groups
	Hostgroup Hostgroup `json:"hostGroup"`
}

// Orchestration is the document of contract section 3.7. Orchestrations cannot be run yet.
type Orchestration struct {
	UUID         string             `json:"uuid,omitempty"`
	Version      int                `json:"version,omitempty"`
	Name         string             `json:"name"`
	Description  string             `json:"description"`
	Organization string             `json:"organization"`
	Operations   []Operation        `json:"applicationsOperations"` // what it does on each host
	Hostgroups   []OrderedHostgroup `json:"orderedHostGroup"`       // the host groups that it acts on
}

// OrchestrationHandler names the settings that trigger an orchestration (contract section 3.7).
type OrchestrationHandler struct {
	UUID     string   `json:"uuid,omitempty"`
	Version  int      `json:"version,omitempty"`
	Name     string   `json:"name"`
	Triggers []string `json:"triggers"` // keys of the settings that trigger it
}

// OperationRow is the row of an operation.
type OperationRow struct {
	AppID         string         `json:"appId"`
	Handler       *string        `json:"handler,omitempty"`
	ServiceAction *ServiceAction `json:"serviceAction,omitempty"` // what to do with a service, in place of a handler
}

// OrchestrationRow is the row of an orchestration. It refers to other objects by id.
type OrchestrationRow struct {
	Object
	Description string                 `json:"description,omitempty"`
	Operations  []OperationRow         `json:"operations,omitempty"` // in the order of their positions
	Hostgroups  []string               `json:"hostgroups,omitempty"` // ids, in the order of their positions
	Handlers    []OrchestrationHandler `json:"handlers,omitempty"`
}

// Table names the table of orchestrations.
func (*OrchestrationRow) Table() string { return "orchestration" }

// Ranges returns those of every object, and the orchestrations that name each of its applications and host groups.
func (o *OrchestrationRow) Ranges() []string {
	r := o.Object.Ranges()
	for _, op := range o.Operations {
		r = append(r, OrchestrationsNaming(op.AppID))
	}
	for _, id := range o.Hostgroups {
		r = append(r, OrchestrationsNaming(id))
	}
	return r
}

// OrchestrationsNaming returns the range of the orchestrations that name an application or a host group.
func OrchestrationsNaming(id string) string { return "names/" + id }
