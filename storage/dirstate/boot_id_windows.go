package dirstate

func kernelBootID() string { return "" }
