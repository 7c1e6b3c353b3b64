package site

// The tags of a site.
const (
	TagFile     = "!file"
	TagJSONFile = "!jsonfile"
	TagVault    = "!vault"
	TagSOPS     = "!sops"
	TagText     = "!text"
	TagEnv      = "!env"
	TagSetting  = "!setting"
	TagHosts    = "!hosts"
	TagSealed   = "!sealed"
	TagRef      = "!ref"
	TagAdd      = "!add"
	TagGenerate = "!generate"
)

// KeyRenamedFrom is the key with which a site specifies an object's earlier name.
const KeyRenamedFrom = "renamedFrom"

// KeyInclude is the key of model.Tree.Include.
const KeyInclude = "include"
