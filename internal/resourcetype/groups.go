package resourcetype

// Group is a local group.
type Group struct {
	// GID is the group ID. By default, the host chooses it.
	GID *int `json:"gid,omitzero" adopt:"gid" range:"-1,4294967294"`
	// System is whether to create a system group.
	System bool `json:"system,omitzero"`
	// Members is the complete list of users who have this group as an additional group, so `[]` removes all of them. By
	// default, the members are left unchanged.
	Members []string `json:"members,omitzero" adopt:"members"`

	// Ensure is `present`, or `absent` to remove the group until the application is uninstalled. The default is
	// `present`.
	Ensure string `json:"ensure,omitzero" enum:"present,absent"`
}

// Validate implements Validator. The id is the group's name.
func (g *Group) Validate(id string) error {
	for _, member := range g.Members {
		if err := CheckAccountName("user", member); err != nil {
			return about("members").errorf("members: %w", err)
		}
	}

	return CheckAccountName("group", id)
}
