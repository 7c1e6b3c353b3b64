package resourcetype

// Timezone is the time zone of the machine.
type Timezone struct {
	// Zone is the name of a time zone in /usr/share/zoneinfo.
	Zone string `json:"zone"`
}

func timezone() Definition {
	return Definition{
		Name:    "timezone",
		Noun:    "time zone",
		New:     func() Attributes { return new(Timezone) },
		Example: `{"zone": "Europe/Brussels"}`,
	}
}

// ID returns "timezone": a machine has one.
func (t *Timezone) ID(string) string { return "timezone" }

// Validate implements Attributes.
func (t *Timezone) Validate(string) error {
	if len(t.Zone) > 64 || !matchesWhole(`[A-Z][\w+-]*(/[\w+-]+)*`, t.Zone) {
		return about("zone").errorf("zone must be a name such as Europe/Brussels or UTC")
	}

	return nil
}
