package resourcetype

// Hostname is the name of the machine, now and after a boot.
type Hostname struct {
	// Name is the short or fully qualified host name.
	Name string `json:"name"`
}

func hostname() Definition {
	return Definition{
		Name:    "hostname",
		Noun:    "hostname",
		Place:   "before-packages",
		New:     func() Attributes { return new(Hostname) },
		Example: `{"name": "shop.example.com"}`,
	}
}

// ID returns "hostname": a machine has one.
func (h *Hostname) ID(string) string { return "hostname" }

// Validate implements Attributes.
func (h *Hostname) Validate(string) error {
	if len(h.Name) > 64 || !matchesWhole(`[[:alnum:]]+((-+|\.)[[:alnum:]]+)*`, h.Name) {
		return about("name").errorf(
			"name must have up to 64 characters: letters and digits, with hyphens or a dot between them")
	}

	return nil
}
