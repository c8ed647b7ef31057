"""A mapping whose values are created when they are first needed, so that a block pays only for the rollups it uses."""

from collections.abc import Callable, Collection, Iterator, Mapping


class LazyMap[KeyT, ValueT](Mapping[KeyT, ValueT]):
    """A mapping with fixed keys, which calls `create` for a key's value on first access and then keeps it."""

    def __init__(self, keys: Collection[KeyT], create: Callable[[KeyT], ValueT]) -> None:
        self._keys = keys
        self._create = create
        self.created: dict[KeyT, ValueT] = {}
        """The values so far. One that is deleted here is created again on demand."""

    def __getitem__(self, key: KeyT) -> ValueT:
        if key not in self.created:
            if key not in self._keys:
                raise KeyError(key)
            self.created[key] = self._create(key)
        return self.created[key]

    def __contains__(self, key: object) -> bool:
        return key in self._keys

    def __iter__(self) -> Iterator[KeyT]:
        return iter(self._keys)

    def __len__(self) -> int:
        return len(self._keys)
