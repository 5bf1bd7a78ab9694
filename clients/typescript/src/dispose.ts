// Node before 20.4 lacks the symbol of `await using`, as do the contexts of Jest on Node 20. This is the one that Node gives it.
(Symbol as { asyncDispose?: symbol }).asyncDispose ??= Symbol.for("nodejs.asyncDispose");

export {};
