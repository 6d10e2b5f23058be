//! Compiles a syntax tree to a program.

use regex_syntax::ast::parse::ParserBuilder;
use regex_syntax::ast::{self, AssertionKind, Ast, Flag, Repetition, RepetitionKind, RepetitionRange};

use super::class::{Class, NO_UNICODE};
use super::{Look, Op, Regex};
use crate::budget::Budget;

const PATTERN_MAX: usize = 32 << 10;
const PROGRAM_MAX: usize = 1 << 16;
const NESTING_MAX: u32 = 128;
/// What a byte of a pattern costs in the syntax tree and in classes: both bytes and work.
const PATTERN_COST: usize = 500;

type Compiled<T> = Result<T, String>;

impl Regex {
    /// # Errors
    /// The pattern is invalid or too large, or the budget is exceeded.
    pub fn new(pattern: &str, budget: &Budget) -> Compiled<Self> {
        Self::compile(pattern, budget).map_err(|why| format!("invalid regular expression: {why}"))
    }

    fn compile(pattern: &str, budget: &Budget) -> Compiled<Self> {
        if pattern.len() > PATTERN_MAX {
            return Err(format!("it is longer than {PATTERN_MAX} bytes"));
        }
        budget.allocate((pattern.len() + 1) * PATTERN_COST)?;
        let ast = ParserBuilder::new().nest_limit(NESTING_MAX).build().parse(pattern);
        let ast = ast.map_err(|error| error.kind().to_string())?;
        let mut compiler = Compiler { budget, flags: Flags::default(), classes: Vec::new(), groups: 1 };
        let body = compiler.ast(&ast)?;
        let mut program = compiler.capture(0, &body)?;
        compiler.emit(&mut program, &[Op::Match])?;
        let mut splits = 0;
        for op in &mut program {
            if let Op::Split { id, .. } = op {
                *id = splits;
                splits += 1;
            }
        }
        Ok(Self {
            program,
            classes: compiler.classes,
            groups: compiler.groups as usize,
            splits: splits as usize,
        })
    }
}

#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    multi_line: bool,
    dot_all: bool,
    swaps_greed: bool,
    crlf: bool,
}

impl Flags {
    fn apply(&mut self, written: &ast::Flags) {
        for (flag, value) in [
            (Flag::CaseInsensitive, &mut self.ignores_case),
            (Flag::MultiLine, &mut self.multi_line),
            (Flag::DotMatchesNewLine, &mut self.dot_all),
            (Flag::SwapGreed, &mut self.swaps_greed),
            (Flag::CRLF, &mut self.crlf),
        ] {
            *value = written.flag_state(flag).unwrap_or(*value);
        }
    }
}

struct Compiler<'b> {
    budget: &'b Budget,
    flags: Flags,
    classes: Vec<Class>,
    groups: u32,
}

impl Compiler<'_> {
    fn ast(&mut self, ast: &Ast) -> Compiled<Vec<Op>> {
        Ok(match ast {
            Ast::Empty(_) => Vec::new(),
            Ast::Flags(set) => {
                self.flags.apply(&set.flags);
                Vec::new()
            }
            Ast::Literal(literal) if self.flags.ignores_case && literal.c.is_ascii_alphabetic() => {
                self.class(Class::either_case(literal.c))
            }
            Ast::Literal(literal) => vec![Op::Char(literal.c)],
            Ast::Dot(_) if self.flags.dot_all => self.class(Class::except(b"")),
            Ast::Dot(_) if self.flags.crlf => self.class(Class::except(b"\r\n")),
            Ast::Dot(_) => self.class(Class::except(b"\n")),
            Ast::Assertion(assertion) => vec![Op::Look(self.look(&assertion.kind))],
            Ast::ClassUnicode(_) => return Err(NO_UNICODE.to_owned()),
            Ast::ClassPerl(class) => self.class(Class::perl(class)),
            Ast::ClassBracketed(class) => self.class(Class::bracketed(class, self.flags.ignores_case)?),
            Ast::Repetition(repetition) => self.repetition(repetition)?,
            Ast::Group(group) => self.group(group)?,
            Ast::Alternation(alternation) => self.alternation(&alternation.asts)?,
            Ast::Concat(concat) => {
                let mut out = Vec::new();
                for part in &concat.asts {
                    let part = self.ast(part)?;
                    self.emit(&mut out, &part)?;
                }
                out
            }
        })
    }

    fn emit(&self, out: &mut Vec<Op>, ops: &[Op]) -> Compiled<()> {
        if out.len() + ops.len() > PROGRAM_MAX {
            return Err("it is too large: use smaller repetition counts".to_owned());
        }
        self.budget.spend(8 + size_of_val(ops))?;
        self.budget.reserve(out, ops.len())?;
        out.extend_from_slice(ops);
        Ok(())
    }

    fn class(&mut self, class: Class) -> Vec<Op> {
        self.classes.push(class);
        vec![Op::Class(self.classes.len() as u32 - 1)]
    }

    fn look(&self, kind: &AssertionKind) -> Look {
        let Flags { multi_line, crlf, .. } = self.flags;
        match kind {
            AssertionKind::StartLine if multi_line => Look::LineStart { crlf },
            AssertionKind::EndLine if multi_line => Look::LineEnd { crlf },
            AssertionKind::StartLine | AssertionKind::StartText => Look::Start,
            AssertionKind::EndLine | AssertionKind::EndText => Look::End,
            AssertionKind::WordBoundary => Look::Boundary,
            AssertionKind::NotWordBoundary => Look::NotBoundary,
            AssertionKind::WordBoundaryStart | AssertionKind::WordBoundaryStartAngle => Look::WordStart,
            AssertionKind::WordBoundaryEnd | AssertionKind::WordBoundaryEndAngle => Look::WordEnd,
            AssertionKind::WordBoundaryStartHalf => Look::WordStartHalf,
            AssertionKind::WordBoundaryEndHalf => Look::WordEndHalf,
        }
    }

    fn group(&mut self, group: &ast::Group) -> Compiled<Vec<Op>> {
        let outer = self.flags;
        if let Some(flags) = group.flags() {
            self.flags.apply(flags);
        }
        let body = self.ast(&group.ast)?;
        self.flags = outer;
        match group.capture_index() {
            Some(index) => self.capture(index, &body),
            None => Ok(body),
        }
    }

    fn capture(&mut self, index: u32, body: &[Op]) -> Compiled<Vec<Op>> {
        self.groups = self.groups.max(index + 1);
        let mut out = Vec::new();
        for ops in [&[Op::Save(2 * index)][..], body, &[Op::Save(2 * index + 1)]] {
            self.emit(&mut out, ops)?;
        }
        Ok(out)
    }

    fn alternation(&mut self, branches: &[Ast]) -> Compiled<Vec<Op>> {
        let (mut out, mut exits) = (Vec::new(), Vec::new());
        for (number, branch) in branches.iter().enumerate() {
            let mut branch = self.ast(branch)?;
            if number + 1 < branches.len() {
                self.emit(&mut branch, &[Op::Jump(0)])?;
                self.emit(&mut out, &[split(1, branch.len() as i32 + 1, true)])?;
                exits.push(out.len() + branch.len() - 1);
            }
            self.emit(&mut out, &branch)?;
        }
        for exit in exits {
            out[exit] = Op::Jump((out.len() - exit) as i32);
        }
        Ok(out)
    }

    fn repetition(&mut self, repetition: &Repetition) -> Compiled<Vec<Op>> {
        let (min, max) = match repetition.op.kind {
            RepetitionKind::ZeroOrOne => (0, Some(1)),
            RepetitionKind::ZeroOrMore => (0, None),
            RepetitionKind::OneOrMore => (1, None),
            RepetitionKind::Range(RepetitionRange::Exactly(count)) => (count, Some(count)),
            RepetitionKind::Range(RepetitionRange::AtLeast(min)) => (min, None),
            RepetitionKind::Range(RepetitionRange::Bounded(min, max)) => (min, Some(max)),
        };
        let greedy = repetition.greedy != self.flags.swaps_greed;
        let body = self.ast(&repetition.ast)?;
        let mut out = Vec::new();
        if body.is_empty() {
            return Ok(out);
        }
        let length = body.len() as i32;
        for _ in 0..min {
            self.emit(&mut out, &body)?;
        }
        let Some(max) = max else {
            // `x*` is `(x+)?`, which gives Perl's preference order also when `x` can match the empty string.
            if min == 0 {
                self.emit(&mut out, &[split(1, length + 2, greedy)])?;
                self.emit(&mut out, &body)?;
            }
            self.emit(&mut out, &[split(-length, 1, greedy)])?;
            return Ok(out);
        };
        for left in (1..=max - min).rev() {
            // A program in which this saturates is refused as too large.
            let to_end = i32::try_from(left).unwrap_or(i32::MAX).saturating_mul(length + 1);
            self.emit(&mut out, &[split(1, to_end, greedy)])?;
            self.emit(&mut out, &body)?;
        }
        Ok(out)
    }
}

fn split(enter: i32, skip: i32, greedy: bool) -> Op {
    let (first, second) = if greedy { (enter, skip) } else { (skip, enter) };
    Op::Split { first, second, id: 0 }
}
