package storage

func kernelBootID() string { return "" }
