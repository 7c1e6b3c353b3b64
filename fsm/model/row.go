package model

// Object is the common part of the rows of named objects. A name is unique in a table and owner.
type Object struct {
	ID      string `json:"id"`
	OrgID   string `json:"orgId"`
	OwnerID string `json:"ownerId"` // the organization, or the object to which it belongs
	Version int    `json:"version"`
	Name    string `json:"name"`
}

// NewObject returns the base of a new object.
func NewObject(orgID, ownerID, name string) Object {
	return Object{ID: NewID(), OrgID: orgID, OwnerID: ownerID, Version: 1, Name: name}
}

// Base returns the object.
func (o *Object) Base() *Object { return o }

// Key returns the id.
func (o *Object) Key() string { return o.ID }

// Ranges returns the owner's objects in the table, and the unique name there.
func (o *Object) Ranges() []string {
	return []string{ObjectsOf(o.OwnerID), ObjectNamed(o.OwnerID, o.Name)}
}

// Parent returns the organization. Rows with another owner override it.
func (o *Object) Parent() (table, key string) { return "organization", o.OwnerID }

// ObjectsOf returns the range of an owner's rows in a table. Rows that are deleted with their owner are in it, or have
// the owner's key.
func ObjectsOf(ownerID string) string { return "owner/" + ownerID }

// ObjectNamed returns the unique range of the name of an owner's object in a table.
func ObjectNamed(ownerID, name string) string { return "name/" + ownerID + "/" + name }
