package orchestrate

import "github.com/muster-hq/muster/fsm/model"

// maxParts limits the parts of an application, platform or distribution, apart from its files.
const maxParts = 10_000

// checkPartCount refuses an object with too many parts. The size of a commit limits them too, but only after a
// validation whose time grows with the square of their number.
func checkPartCount(object model.TemplatedRow) error {
	count := len(*object.ParameterList())
	if app, ok := object.(*model.ApplicationRow); ok {
		doc := &app.Document
		count += len(doc.Packages) + len(doc.Services) + len(doc.Directories) + len(doc.Trees) + len(doc.Users) +
			len(doc.Groups) + len(doc.Repositories) + len(doc.Handlers)
	}

	if count > maxParts {
		return model.Errorf(model.TooLarge, "%.200q has more than %d parameters, handlers and resources other than files: "+
			"split it", object.Base().Name, maxParts)
	}

	return nil
}
