package console

// schemaRoutes lists the pages of the section Schemas.
func schemaRoutes() []route { return nil }
