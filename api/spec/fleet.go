package spec

// fleet returns the routes that ask about all hosts of an organization.
func fleet() []Section {
	return []Section{
		{Own, "Saved selectors and label rules", typeRows("selector", "")},
	}
}
