//go:build muster_schema2

package resourcetype

// futureAttributes has an attribute that released agents don't know: see TestOldAgentRefusesNewAttribute.
type futureAttributes struct {
	Future bool `json:"future,omitempty" since:"2"`
}
