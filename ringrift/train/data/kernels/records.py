"""Encode training samples as variable-length records of 16-bit words.

A sample has a fixed-size part, most of which equals a template, and a policy target. Its record
consists of:

1. a two-word checksum of the rest, and the number of legal choices;
2. for every 16 words of the fixed part, a mask of the words that differ from the template,
   followed by those words;
3. three words per legal choice: its policy index (low word first) and its float16 probability.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler.jit import copy, int64, kernel

Words = NDArray[np.uint16]
Offsets = NDArray[np.int64]

_PREFIX_WORDS = 3
_GROUP = 16
_LOW = 0xFFFF


class SampleArrays(NamedTuple):
    """N decoded samples.

    Attributes:
        fixed: [N, W] fixed-size parts.
        offsets: [N + 1] boundaries of each sample's entries in `actions` and `policy`.
        actions: Policy indices of the legal choices.
        policy: Their probabilities, as the bits of float16 values.
    """

    fixed: Words
    offsets: Offsets
    actions: NDArray[np.int32]
    policy: Words


def max_encoded_words(samples: SampleArrays) -> int:
    """Return an upper bound on the total size of the samples' records."""
    count, width = samples.fixed.shape
    return count * (_PREFIX_WORDS + width + -(-width // _GROUP)) + 3 * len(samples.actions)


@kernel
def _compute_checksum(words: Words) -> int:
    total = len(words) + 1
    for i in range(len(words)):
        total += (2 * i + 1) * int64(words[i])
    return total & 0xFFFFFFFF


@kernel
def encode_records(
    samples: SampleArrays, order: Offsets, template: Words, out: Words, bounds: Offsets
) -> None:
    """Write the samples listed in `order` to `out`, and each record's end to `bounds[1:]`."""
    at = 0
    for number in range(len(order)):
        sample, start = order[number], at
        fixed = samples.fixed[sample]
        first, end = samples.offsets[sample], samples.offsets[sample + 1]
        out[start + 2] = end - first
        at += _PREFIX_WORDS
        for group in range(0, len(template), _GROUP):
            mask_at, mask = at, 0
            at += 1
            for i in range(group, min(group + _GROUP, len(template))):
                if fixed[i] != template[i]:
                    mask |= 1 << (i - group)
                    out[at] = fixed[i]
                    at += 1
            out[mask_at] = mask
        for choice in range(first, end):
            action = int64(samples.actions[choice])
            out[at], out[at + 1], out[at + 2] = action & _LOW, action >> 16, samples.policy[choice]
            at += 3
        checksum = _compute_checksum(out[start + 2 : at])
        out[start], out[start + 1] = checksum & _LOW, checksum >> 16
        bounds[number + 1] = at


@kernel
def decode_records(
    words: Words, bounds: Offsets, records: Offsets, template: Words, out: SampleArrays, first: int
) -> bool:
    """Decode `records` into `out`, starting at sample `first`. Return False if one is damaged."""
    for number in range(len(records)):
        start, end = bounds[records[number]], bounds[records[number] + 1]
        if not 0 <= start <= end - _PREFIX_WORDS or end > len(words):
            return False
        record, sample = words[start:end], first + number
        if int64(record[0]) | int64(record[1]) << 16 != _compute_checksum(record[2:]):
            return False
        choices, offset = int64(record[2]), out.offsets[sample]
        policy_at = len(record) - 3 * choices
        if policy_at < _PREFIX_WORDS or offset + choices > len(out.actions):
            return False
        if not _decode_fixed_part(record[_PREFIX_WORDS:policy_at], template, out.fixed[sample]):
            return False
        entries = record[policy_at:]
        actions, policy = out.actions[offset:], out.policy[offset:]
        for i in range(choices):
            actions[i] = int64(entries[3 * i]) | int64(entries[3 * i + 1]) << 16
            policy[i] = entries[3 * i + 2]
        out.offsets[sample + 1] = offset + choices
    return True


@kernel
def _decode_fixed_part(words: Words, template: Words, out: Words) -> bool:
    copy(template, out)
    at = 0
    for group in range(0, len(template), _GROUP):
        if at >= len(words):
            return False
        mask = int64(words[at])
        at += 1
        while mask:
            lowest = mask & -mask
            index = group + _BIT_POSITIONS[lowest % _BIT_MODULUS]
            if at >= len(words) or index >= len(out):
                return False
            out[index] = words[at]
            mask ^= lowest
            at += 1
    return True


# The first 16 powers of two have distinct remainders modulo 19.
_BIT_MODULUS = 19
_BIT_POSITIONS = np.zeros(_BIT_MODULUS, np.int64)
_BIT_POSITIONS[(1 << np.arange(_GROUP)) % _BIT_MODULUS] = np.arange(_GROUP)
