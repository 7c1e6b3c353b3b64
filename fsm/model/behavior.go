package model

// Behavior lists an application's exceptions to Muster's usual rules. The zero value has none. Users can't set it:
// package core/comodit/appformat derives it from the document before the application is stored.
type Behavior struct {
	// Literal means that fields and defaults are plain strings, and that unknown fields are allowed. Such an application
	// declares the same resources on every host, so it is never expanded, and doesn't depend on a host's facts or system.
	Literal bool `json:"literal,omitempty"`
	// SeparateParts means that contents are uploaded separately instead of being part of the document, that parameters
	// need names, and that an update is always merged into the document.
	SeparateParts bool `json:"separateParts,omitempty"`
	// HandlersRestart means that only handlers restart services after a setting has changed, or a file was reapplied.
	HandlersRestart bool `json:"handlersRestart,omitempty"`
	// OwnsAllServices means that even a service without a state restarts when a file is installed or edited.
	OwnsAllServices bool `json:"ownsAllServices,omitempty"`
	// IgnoresEmptyGroups means that an empty list leaves a user's groups unchanged, instead of removing them.
	IgnoresEmptyGroups bool `json:"ignoresEmptyGroups,omitempty"`
	// UsersFirst means that users never wait for the packages that may create their groups.
	UsersFirst bool `json:"usersFirst,omitempty"`
}
