//! Functions about the server and its catalogues, and limits for the functions of DataFusion in queries on catalogues.

use std::sync::Arc;

use datafusion::arrow::array::{AsArray, BooleanArray, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::common::{Result, ScalarValue};
use datafusion::execution::{FunctionRegistry, SessionState};
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, create_udf,
};

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::limits::FUNCTION_OUTPUT_BYTES_MAX;
use crate::query::builtin::quote_ident;
use crate::query::settings::{SERVER_VERSION, SessionSettings};

/// Functions that create an array of any size from a number. `generate_series` and `range` remain as tables.
const REMOVED_FUNCTIONS: [&str; 4] = ["array_repeat", "array_resize", "generate_series", "range"];
/// `datafusion-pg-catalog` grants every privilege, so tools would offer to write.
const PRIVILEGE_FUNCTIONS: [&str; 4] = [
    "has_any_column_privilege",
    "has_database_privilege",
    "has_schema_privilege",
    "has_table_privilege",
];

/// The functions that all queries may call although they are not in `builtin`. They describe the server or the session.
const SESSION_INFO_FUNCTIONS: [&str; 9] = [
    "current_catalog",
    "current_database",
    "current_schema",
    "current_schemas",
    "current_setting",
    "current_user",
    "session_user",
    "set_config",
    "version",
];

pub fn is_catalog_function(name: &str) -> bool {
    SESSION_INFO_FUNCTIONS.contains(&name)
        || PRIVILEGE_FUNCTIONS.contains(&name)
        || name.starts_with("pg_")
}

/// Registers the functions that are the same for all statements.
pub fn register(state: &mut SessionState) -> Result<()> {
    for name in REMOVED_FUNCTIONS {
        state.deregister_udf(name)?;
    }
    for name in ["lpad", "repeat", "rpad"] {
        let inner = state.udf(name)?;
        state.register_udf(Arc::new(SizeLimitedUdf(inner).into()))?;
    }
    for name in PRIVILEGE_FUNCTIONS {
        let signature = Signature::variadic_any(Volatility::Stable);
        state.register_udf(Arc::new(HasPrivilegeUdf { name, signature }.into()))?;
    }
    let quote = |args: &[ColumnarValue]| {
        let names = ColumnarValue::values_to_arrays(args)?;
        let quoted = names[0].as_string::<i32>().iter().map(|name| name.map(quote_ident));
        Ok(ColumnarValue::Array(Arc::new(quoted.collect::<StringArray>())))
    };
    let (text, immutable) = (DataType::Utf8, Volatility::Immutable);
    state.register_udf(Arc::new(create_udf(
        "quote_ident",
        vec![text.clone()],
        text,
        immutable,
        Arc::new(quote),
    )))?;
    state.register_udf(constant_udf("version", format!("PostgreSQL {SERVER_VERSION}")))?;
    Ok(())
}

/// Registers the functions that return settings of the connection.
pub fn register_settings(state: &mut SessionState, settings: &SessionSettings) -> Result<()> {
    for name in ["current_user", "session_user"] {
        state.register_udf(constant_udf(name, settings.user.clone()))?;
    }
    let settings = settings.clone();
    let current_setting_impl = move |args: &[ColumnarValue]| {
        let names = ColumnarValue::values_to_arrays(args)?;
        let value = |name| Ok(settings.get(name)?.1);
        let values = names[0].as_string::<i32>().iter().map(|name| name.map(value).transpose());
        Ok(ColumnarValue::Array(Arc::new(values.collect::<SqlResult<StringArray>>()?)))
    };
    let (text, stable) = (DataType::Utf8, Volatility::Stable);
    let function = create_udf(
        "current_setting",
        vec![text.clone()],
        text,
        stable,
        Arc::new(current_setting_impl),
    );
    state.register_udf(Arc::new(function))?;
    Ok(())
}

fn constant_udf(name: &str, text: String) -> Arc<ScalarUDF> {
    let value = move |_: &[ColumnarValue]| Ok(ColumnarValue::Scalar(ScalarValue::from(&*text)));
    Arc::new(create_udf(name, Vec::new(), DataType::Utf8, Volatility::Stable, Arc::new(value)))
}

/// A function whose second argument is a length or a number of copies.
#[derive(Debug, PartialEq, Eq, Hash)]
struct SizeLimitedUdf(Arc<ScalarUDF>);

impl ScalarUDFImpl for SizeLimitedUdf {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.0.return_type(types)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let (texts, counts) =
            (cast(&arrays[0], &DataType::Utf8)?, cast(&arrays[1], &DataType::Int64)?);
        let rows = texts.as_string::<i32>().iter().zip(counts.as_primitive::<Int64Type>());
        let bytes = rows.map(|(text, count)| {
            let bytes_per_copy = if self.name() == "repeat" { text.map_or(0, str::len) } else { 1 };
            bytes_per_copy
                .saturating_mul(count.and_then(|it| usize::try_from(it).ok()).unwrap_or(0))
        });
        if bytes.fold(0, usize::saturating_add) > FUNCTION_OUTPUT_BYTES_MAX {
            let message = format!(
                "{} would create more than {FUNCTION_OUTPUT_BYTES_MAX} bytes at once",
                self.name()
            );
            return Err(SqlError::new(sqlstate::OUT_OF_MEMORY, message).into());
        }
        self.0.invoke_with_args(args)
    }
}

/// A function whose last argument is a list of privileges. It returns whether one of them only reads.
#[derive(Debug, PartialEq, Eq, Hash)]
struct HasPrivilegeUdf {
    name: &'static str,
    signature: Signature,
}

impl ScalarUDFImpl for HasPrivilegeUdf {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let last = args.args.last().expect("the signature requires an argument");
        let privilege_lists = cast(&last.to_array(args.number_rows)?, &DataType::Utf8)?;
        let has_read_privilege = |list: &str| {
            let list = list.to_lowercase();
            list.split(',').any(|word| matches!(word.trim(), "select" | "usage" | "connect"))
        };
        let results =
            privilege_lists.as_string::<i32>().iter().map(|list| list.map(has_read_privilege));
        Ok(ColumnarValue::Array(Arc::new(results.collect::<BooleanArray>())))
    }
}
