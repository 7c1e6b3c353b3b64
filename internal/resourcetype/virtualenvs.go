package resourcetype

// Virtualenvs is the name of the resource type of Virtualenv.
const Virtualenvs = "virtualenvs"
